//! The steps that use quorate from outside of this workspace, as its users do.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use xshell::{Shell, cmd};

use crate::project::{ENGINES, Project, require};
use crate::server::Server;
use crate::suites::TestBuild;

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

/// Runs the tutorial on operating on each of `engines`, with the example that has its program.
pub(crate) fn tutorial(project: &Project, engines: &[&str]) -> Result<()> {
    let TestBuild { programs, .. } = TestBuild::new(project)?;
    let counter = programs.join("examples/counter_service");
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
    run_service(project, &directory.path().join("counter"), &dependency)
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

/// Builds the program of `docs/getting-started.md`, and counts on three nodes while a node is
/// killed.
pub(crate) fn run_counter(
    project: &Project,
    directory: &Path,
    dependency: &str,
    patches: &str,
) -> Result<()> {
    let sh = project.shell()?;
    let page = sh.read_file("docs/getting-started.md")?;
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
serde = {{ version = "1", features = ["derive"] }}
tokio = {{ version = "1", features = ["full"] }}
tracing-subscriber = "0.3"

{patches}"#
    );
    sh.change_dir(sh.create_dir(directory.join("counter"))?);
    sh.write_file("src/main.rs", program)?;
    sh.write_file("Cargo.toml", manifest)?;
    sh.copy_file(project.root().join("Cargo.lock"), ".")?;
    cmd!(sh, "cargo build -q").run()?;

    let counter = project.target().join("debug/counter");
    let start = |id: &str| {
        Server::start(
            cmd!(sh, "{counter} {id}"),
            &directory.join(format!("node-{id}.log")),
        )
    };
    let first = start("1")?;
    let _second = start("2")?;
    let _third = start("3")?;
    let add = |amount: &str, total: u64| {
        let printed = cmd!(sh, "{counter} add {amount}").read()?;
        ensure!(
            printed == format!("the counter is {total}"),
            "`counter add {amount}` printed {printed:?}"
        );
        Ok(())
    };
    add("40", 40)?;
    drop(first);
    add("2", 42)
}

/// Builds the program of `docs/operating.md` in the crate of the first tutorial, and operates it on
/// each engine. Only a Cargo feature selects the engine.
fn run_service(project: &Project, counter: &Path, dependency: &str) -> Result<()> {
    let sh = project.shell()?;
    let page = sh.read_file("docs/operating.md")?;
    let program = code_blocks(&page, "rust")
        .next()
        .context("docs/operating.md has no program")?;
    let features = code_blocks(&page, "toml")
        .find(|block| block.starts_with("[features]"))
        .context("docs/operating.md has no features")?;
    sh.change_dir(counter);
    let dependencies = format!("{features}\n\n[dependencies]\nquorate-service = {dependency}");
    sh.write_file(
        "Cargo.toml",
        sh.read_file("Cargo.toml")?
            .replace("[dependencies]", &dependencies),
    )?;
    sh.write_file("src/main.rs", program)?;
    let built = project.target().join("debug/counter");
    for engine in ENGINES {
        let feature = (engine != "raft").then(|| format!("--features={engine}"));
        cmd!(sh, "cargo build -q {feature...}").run()?;
        operate(&project.shell()?, built.as_std_path(), engine)
            .with_context(|| format!("on {engine}"))?;
    }
    Ok(())
}

/// Runs the commands of `docs/operating.md` from the first start on, with the program `counter`.
/// Fails unless the program runs on `engine`.
fn operate(sh: &Shell, counter: &Path, engine: &str) -> Result<()> {
    require(sh, &["bash", "curl", "timeout"])?;
    let page = sh.read_file("docs/operating.md")?;
    let (_, steps) = page
        .split_once("\n## First start")
        .context("docs/operating.md has no first start")?;
    let directory = sh.create_temp_dir()?;
    sh.change_dir(directory.path());
    cmd!(sh, "ln -s {counter} counter").run()?;

    let commands = code_blocks(steps, "sh").collect::<Vec<_>>().join("\n");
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
    for log in ["demo-1.log", "demo-2-1.log"] {
        ensure!(
            sh.read_file(log)?.contains(&format!("(engine {engine},")),
            "{log} does not name the engine {engine}"
        );
    }
    Ok(())
}
