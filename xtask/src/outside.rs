//! The steps that use quorate from outside of this workspace, as its users do.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use xshell::{Shell, TempDir, cmd};

use crate::project::{ENGINES, Project, require};
use crate::server::Server;
use crate::suites::TestBuild;

const GETTING_STARTED: &str = "docs/getting-started.md";
const OPERATING: &str = "docs/operating.md";

/// Runs `tests/released/check` with the programs of the test build.
pub(crate) fn released(project: &Project) -> Result<()> {
    let TestBuild { sh, .. } = TestBuild::new(project)?;
    Ok(cmd!(sh, "tests/released/check").run()?)
}

/// Runs the README's example, and its first command with the `redis-cli` lines, as a newcomer does.
pub(crate) fn readme_programs(project: &Project) -> Result<()> {
    let sh = project.plain_shell()?;
    require(&sh, &["redis-cli"])?;
    let printed = cmd!(sh, "cargo run -q --example counter").read()?;
    ensure!(
        printed.starts_with("engine raft") && printed.ends_with("c reads 42"),
        "the counter printed {printed:?}"
    );

    let readme = sh.read_file("README.md")?;
    let block = code_blocks(&readme, "sh")
        .next()
        .context("README.md has no commands")?;
    let (first, clients) = block
        .split_once('\n')
        .context("README.md has no client command")?;
    let words = first.split_whitespace().take_while(|word| *word != "#");
    let arguments: &Vec<&str> = &words.skip(["cargo"].len()).collect();
    // The store keeps its data in the current directory, from which Cargo must find the alias.
    let directory = project.root().join("target/readme");
    sh.remove_path(&directory)?;
    sh.change_dir(sh.create_dir(&directory)?);
    cmd!(sh, "cargo -q {arguments...} --version").run()?;
    let store = cmd!(sh, "cargo -q {arguments...}");
    let _store = Server::start(store, directory.join("kv.log").as_std_path())?;
    let is_serving = "until redis-cli -p 6403 ping; do sleep 1; done";
    cmd!(sh, "timeout 60 sh -c {is_serving}").run()?;
    let printed = cmd!(sh, "sh -ec {clients}").read()?;
    ensure!(printed == "OK\nhello", "redis-cli printed {printed:?}");

    // The builds for tests have TLS, so only this program can show the refusal.
    let status = cmd!(sh, "cargo -q {arguments...} status --tls-ca ca.pem");
    let printed = status.ignore_status().read_stderr()?;
    ensure!(
        printed.contains("was built without TLS"),
        "`status --tls-ca` printed {printed:?}"
    );
    Ok(())
}

/// Runs the first tutorial, and the tutorial on operating on each of `engines`, with the example
/// that has their program.
pub(crate) fn tutorial(project: &Project, engines: &[&str]) -> Result<()> {
    let TestBuild { programs, .. } = TestBuild::new(project)?;
    let counter = programs.join("examples/counter_service");
    get_started(&project.shell()?, counter.as_std_path())?;
    for engine in engines {
        let sh = project.shell()?;
        sh.set_var("COUNTER_ENGINE", engine);
        operate(&sh, counter.as_std_path(), engine).with_context(|| format!("on {engine}"))?;
    }
    Ok(())
}

/// Runs the manual's two tutorials with quorate from a git URL.
pub(crate) fn from_git(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    let directory = sh.create_temp_dir()?;
    let url = commit_working_tree(&sh, directory.path())?;
    let dependency = format!("{{ git = {url:?} }}");
    run_counter(project, directory.path(), &dependency, "")?;
    run_service(project, &directory.path().join("counter"))
}

/// Installs quorate-kv from a git URL.
pub(crate) fn install(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    let directory = sh.create_temp_dir()?;
    let root = directory.path();
    let url = commit_working_tree(&sh, root)?;
    cmd!(
        sh,
        "cargo install -q --locked --debug --git {url} --root {root} quorate-kv"
    )
    .run()?;
    Ok(cmd!(sh, "{root}/bin/quorate-kv --version").run()?)
}

/// Commits the working tree to a new repository in `directory`, and returns the URL of that
/// repository.
///
/// The checkout itself may have uncommitted changes, or be a shallow clone, which Cargo cannot
/// fetch.
fn commit_working_tree(sh: &Shell, directory: &Path) -> Result<String> {
    let repository = directory.join("quorate.git");
    cmd!(sh, "git init -q --bare {repository}").run()?;
    let git = || {
        cmd!(
            sh,
            "git -c user.name=ci -c user.email=ci@localhost --git-dir {repository} --work-tree ."
        )
    };
    git().args(["add", "--all"]).run()?;
    git()
        .args(["commit", "-q", "--no-gpg-sign", "-m", "The working tree"])
        .run()?;
    Ok(format!("file://{}", repository.display()))
}

/// Returns the contents of the code blocks of `page` that have this language.
fn code_blocks<'a>(page: &'a str, language: &'a str) -> impl Iterator<Item = &'a str> {
    let blocks = page.split("\n```").skip(1).step_by(2);
    blocks.filter_map(move |block| Some(block.strip_prefix(language)?.split_once('\n')?.1))
}

/// Builds the program of `docs/getting-started.md`, and runs the commands of that page.
pub(crate) fn run_counter(
    project: &Project,
    directory: &Path,
    dependency: &str,
    patches: &str,
) -> Result<()> {
    let sh = project.shell()?;
    let page = sh.read_file(GETTING_STARTED)?;
    let program = code_blocks(&page, "rust")
        .next()
        .context("docs/getting-started.md has no program")?;
    let manifest = format!(
        r#"[workspace]

[package]
name = "counter"
version = "0.1.0"
edition = "2024"

[dependencies]
quorate = {dependency}
quorate-service = {dependency}
serde = {{ version = "1", features = ["derive"] }}

{patches}"#
    );
    sh.change_dir(sh.create_dir(directory.join("counter"))?);
    sh.write_file("src/main.rs", program)?;
    sh.write_file("Cargo.toml", manifest)?;
    sh.copy_file(project.root().join("Cargo.lock"), ".")?;
    cmd!(sh, "cargo build -q").run()?;
    let counter = project.target().join("debug/counter");
    get_started(&project.shell()?, counter.as_std_path())
}

/// Builds the crate of the first tutorial with each engine, and operates it. Only a Cargo feature
/// selects the engine.
fn run_service(project: &Project, counter: &Path) -> Result<()> {
    let sh = project.shell()?;
    let page = sh.read_file(OPERATING)?;
    let features = code_blocks(&page, "toml")
        .find(|block| block.starts_with("[features]"))
        .context("docs/operating.md has no features")?;
    sh.change_dir(counter);
    let manifest = sh.read_file("Cargo.toml")?;
    sh.write_file("Cargo.toml", format!("{manifest}\n{features}\n"))?;
    let built = project.target().join("debug/counter");
    for engine in ENGINES {
        let feature = (engine != "raft").then(|| format!("--features={engine}"));
        cmd!(sh, "cargo build -q {feature...}").run()?;
        operate(&project.shell()?, built.as_std_path(), engine)
            .with_context(|| format!("on {engine}"))?;
    }
    Ok(())
}

/// Runs the commands of `docs/getting-started.md` that follow the build, with the program `counter`.
fn get_started(sh: &Shell, counter: &Path) -> Result<()> {
    let page = sh.read_file(GETTING_STARTED)?;
    let (_, steps) = page
        .split_once("\ncounter dev\n```")
        .context("docs/getting-started.md does not run `counter dev`")?;
    let (with_dev, with_serve) = steps
        .split_once("\nStop `counter dev`")
        .context("docs/getting-started.md does not stop `counter dev`")?;
    let commands = format!(
        "counter dev > dev.log 2>&1 & dev=$!\n{}\nkill $dev; wait $dev\n{}",
        commands_of(with_dev),
        commands_of(with_serve)
    );
    run_commands(sh, counter, &commands).map(drop)
}

/// Runs the commands of `docs/operating.md` with the program `counter`. Fails unless the program runs
/// on `engine`.
fn operate(sh: &Shell, counter: &Path, engine: &str) -> Result<()> {
    let commands = commands_of(&sh.read_file(OPERATING)?);
    let _directory = run_commands(sh, counter, &commands)?;
    for log in ["demo-1.log", "demo-2-1.log"] {
        ensure!(
            sh.read_file(log)?.contains(&format!("(engine {engine},")),
            "{log} does not name the engine {engine}"
        );
    }
    Ok(())
}

fn commands_of(page: &str) -> String {
    code_blocks(page, "sh").collect::<Vec<_>>().join("\n")
}

/// Runs the `commands` of a tutorial with the program `counter`, and checks the counts that they
/// print. Changes to a new directory, and returns that directory.
fn run_commands(sh: &Shell, counter: &Path, commands: &str) -> Result<TempDir> {
    require(sh, &["bash", "curl", "timeout"])?;
    let directory = sh.create_temp_dir()?;
    sh.change_dir(directory.path());
    cmd!(sh, "ln -s {counter} counter").run()?;

    let script = format!(
        "PATH=$PWD:$PATH\ntrap 'kill -9 $(jobs -p) 2>/dev/null || true' EXIT\ntrap 'tail -n 30 *.log >&2' ERR\n{commands}\n"
    );
    sh.write_file("tutorial.sh", script)?;
    let output = cmd!(sh, "timeout 300 bash -e tutorial.sh").read()?;
    // A comment after each command or query states the expected output.
    let comments = commands
        .lines()
        .filter_map(|line| line.split_once("# prints "));
    let expected: Vec<_> = comments.map(|(_, total)| total).collect();
    let is_total = |line: &&str| line.parse::<u64>().is_ok();
    let printed: Vec<_> = output.lines().filter(is_total).collect();
    ensure!(
        !printed.is_empty() && printed == expected,
        "the counter was {printed:?} instead of {expected:?}"
    );
    Ok(directory)
}
