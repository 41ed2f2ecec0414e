//! The steps that run test suites, and the build that most of these steps share.

use anyhow::{Context, Result, ensure};
use cargo_metadata::camino::Utf8PathBuf;
use cargo_metadata::{Package, Target};
use xshell::{Shell, cmd};

use crate::project::{ENGINES, Project, is_installed, set_default};
use crate::simulation::PROOF_SUITES;

/// The suites that run on the engine that `QUORATE_ENGINE` names. Most other suites mount each test
/// once for each engine. Examples run on the default engine of their build, so
/// [`single_engine_build`] covers their engines.
const ENGINE_SUITES: [&str; 2] = ["operation", "served"];

/// The tests of other suites that run on the engine that `QUORATE_ENGINE` names. Each item has the
/// suite, and the prefix of the names.
const ENGINE_TESTS: [(&str, &str); 3] = [
    ("operator", "matrix::matrix_"),
    ("etcd", "members::joining::"),
    ("etcd", "members::recovery::"),
];

/// The features that are enabled in the build of the README's test command.
const README_FEATURES: [&str; 10] = [
    "__engine",
    "raft",
    "tcp",
    "file",
    "client",
    "json",
    "protobuf",
    "metrics",
    "test-disks",
    "tool",
];

/// One build of the whole workspace with all features, except the seeded bugs.
///
/// Cargo unifies features only over the packages that a command names. So every command names all
/// packages, and selects among their targets.
pub(crate) struct TestBuild {
    pub(crate) sh: Shell,
    /// The arguments of Cargo that select this build.
    pub(crate) arguments: Vec<String>,
    /// The directory of the programs.
    pub(crate) programs: Utf8PathBuf,
}

impl TestBuild {
    /// Builds all programs and examples. A step builds the tests that it runs.
    pub(crate) fn new(project: &Project) -> Result<Self> {
        let arguments = select(project, |_| true);
        let sh = project.shell()?;
        let programs = project.target().join("debug");
        let selected = &arguments;
        cmd!(
            sh,
            "cargo build -q --profile test {selected...} --bins --examples"
        )
        .run()?;
        sh.set_var("QUORATE_PROGRAMS", &programs);
        set_default(&sh, "QUORATE_ENGINE", "raft");
        Ok(Self {
            sh,
            arguments,
            programs,
        })
    }

    /// Runs the tests of `targets`.
    fn run(&self, targets: &[String], which: Which) -> Result<()> {
        run_tests(&self.sh, &[&self.arguments, targets].concat(), which)
    }
}

/// Returns the arguments of Cargo that select these packages with all their features, except the
/// seeded bugs.
fn select(project: &Project, is_selected: impl Fn(&Package) -> bool) -> Vec<String> {
    let mut arguments = vec!["--workspace".to_owned()];
    for package in project.packages() {
        if !is_selected(package) {
            arguments.push(format!("--exclude={}", package.name));
            continue;
        }
        for feature in package
            .features
            .keys()
            .filter(|name| !name.ends_with("mutations"))
        {
            arguments.push(format!("--features={}/{feature}", package.name));
        }
    }
    arguments
}

/// Returns whether the README's test command runs the tests of `target`.
fn is_tested_by_readme(project: &Project, package: &Package, target: &Target) -> bool {
    let is_enabled = |name: &String| README_FEATURES.contains(&name.as_str());
    project.is_default_member(package) && target.required_features.iter().all(is_enabled)
}

/// Returns the arguments of Cargo that select the test targets that the README's command runs, or
/// all other test targets.
fn select_tests(project: &Project, by_readme: bool) -> Vec<String> {
    let is_wanted = |package: &Package, target: &Target| {
        target.test && is_tested_by_readme(project, package, target) == by_readme
    };
    // `--lib` selects the libraries of all selected packages. Packages without tests stay selected,
    // so that the features remain those of the test build.
    let has_unwanted_library = |package: &Package| {
        package
            .targets
            .iter()
            .any(|target| target.is_lib() && target.test && !is_wanted(package, target))
    };
    let mut arguments = select(project, |package| !has_unwanted_library(package));
    arguments.push("--lib".to_owned());
    for package in project.packages() {
        for target in package
            .targets
            .iter()
            .filter(|target| is_wanted(package, target))
        {
            if target.is_test() && target.name != "mutations" {
                arguments.push(format!("--test={}", target.name));
            } else if target.is_example() {
                arguments.push(format!("--example={}", target.name));
            } else if target.is_bin() {
                arguments.push(format!("--bin={}", target.name));
            }
        }
    }
    arguments
}

/// A selection of tests by their `#[ignore]` attribute.
#[derive(Clone, Copy)]
pub(crate) enum Which<'a> {
    /// The tests that are not ignored.
    Default,
    /// Only the ignored tests.
    Ignored,
    /// All tests.
    All,
    /// The tests whose names contain this text, ignored or not.
    Named(&'a str),
}

/// Runs tests with nextest if it is installed, and with `cargo test` otherwise. Fails if no test is
/// selected.
pub(crate) fn run_tests(sh: &Shell, arguments: &[impl AsRef<str>], which: Which) -> Result<()> {
    let arguments = &arguments.iter().map(AsRef::as_ref).collect::<Vec<_>>();
    let filter: &[&str] = match which {
        Which::Default => &[],
        Which::Ignored => &["--ignored"],
        Which::All => &["--include-ignored"],
        Which::Named(name) => &["--include-ignored", name],
    };
    if is_installed(sh, "cargo-nextest") {
        // nextest has profiles of its own.
        let arguments = arguments
            .iter()
            .map(|argument| argument.replace("--profile=", "--cargo-profile="));
        return Ok(cmd!(
            sh,
            "cargo nextest run --cargo-quiet --no-tests=fail {arguments...} -- {filter...}"
        )
        .run()?);
    }
    let listed = cmd!(sh, "cargo test -q {arguments...} -- --list {filter...}").read()?;
    ensure!(
        listed.lines().any(|line| line.ends_with(": test")),
        "no test matches {arguments:?} {filter:?}"
    );
    Ok(cmd!(
        sh,
        "cargo test -q --no-fail-fast {arguments...} -- {filter...}"
    )
    .run()?)
}

/// Selects the profile of `.config/nextest.toml` for tests that compute for minutes.
pub(crate) fn allow_long_tests(sh: &Shell) {
    sh.set_var("NEXTEST_PROFILE", "long");
}

/// Returns the arguments of Cargo that select these integration test suites. Cargo rejects an
/// unknown name.
pub(crate) fn targets<'a>(suites: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    suites
        .into_iter()
        .map(|suite| format!("--test={suite}"))
        .collect()
}

/// Runs the README's test command.
pub(crate) fn readme(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    let readme = sh.read_file("README.md")?;
    let block = readme.split_once("<!-- the test command -->\n```sh\n");
    let command = block
        .and_then(|(_, rest)| rest.split_once("\n```"))
        .context("README.md has no test command")?
        .0;
    Ok(cmd!(sh, "sh -ec {command}").run()?)
}

/// Runs the tests that the README's command does not run, except the ignored tests. The suites that
/// select their engine at run time run on Raft.
pub(crate) fn remaining(project: &Project) -> Result<()> {
    run_tests(
        &TestBuild::new(project)?.sh,
        &select_tests(project, false),
        Which::Default,
    )
}

/// Runs the tests of the README's command with all features. A feature may change their results.
pub(crate) fn default_members(project: &Project) -> Result<()> {
    run_tests(
        &TestBuild::new(project)?.sh,
        &select_tests(project, true),
        Which::Default,
    )
}

/// Runs the tests that select their engine at run time.
pub(crate) fn on_engine(project: &Project, engine: &str) -> Result<()> {
    let build = TestBuild::new(project)?;
    build.sh.set_var("QUORATE_ENGINE", engine);
    for (suite, prefix) in ENGINE_TESTS {
        build.run(&targets([suite]), Which::Named(prefix))?;
    }
    build.run(&targets(ENGINE_SUITES), Which::Default)
}

/// Runs the documentation tests, which nextest cannot run.
pub(crate) fn doctests(project: &Project) -> Result<()> {
    let TestBuild { sh, arguments, .. } = TestBuild::new(project)?;
    Ok(cmd!(sh, "cargo test -q --no-fail-fast {arguments...} --doc").run()?)
}

/// Runs the ignored tests of all suites that no step of [`simulation`](crate::simulation) runs.
pub(crate) fn ignored(project: &Project) -> Result<()> {
    let all = project
        .packages()
        .iter()
        .flat_map(|package| &package.targets);
    let mut selection = vec![
        "--lib".to_owned(),
        "--bins".to_owned(),
        "--examples".to_owned(),
    ];
    let suites = all
        .filter(|target| target.is_test())
        .map(|target| target.name.as_str());
    selection.extend(targets(
        suites.filter(|suite| !PROOF_SUITES.contains(suite) && *suite != "mutations"),
    ));
    let build = TestBuild::new(project)?;
    allow_long_tests(&build.sh);
    set_default(&build.sh, "QUORATE_SECONDS", "5");
    build.run(&selection, Which::Ignored)?;
    for engine in ["multi-paxos", "paxos"] {
        build.sh.set_var("QUORATE_ENGINE", engine);
        build.run(&targets(ENGINE_SUITES), Which::Ignored)?;
    }
    Ok(())
}

/// Runs the tests of the library, the examples and kv in a build with one engine, as most services
/// have it.
pub(crate) fn single_engine_build(project: &Project, engine: &str) -> Result<()> {
    let sh = project.shell()?;
    let features = format!("--features={engine},tcp,file,client,long,quorate-kv/jemalloc");
    let packages = [
        "--package=quorate",
        "--package=quorate-tests",
        "--package=quorate-kv",
        "--package=examples",
    ];
    let arguments = &[&packages[..], &["--no-default-features", &features]].concat();
    let format = "{p} {f}";
    let enabled = cmd!(
        sh,
        "cargo tree -q {arguments...} --prefix=none --format {format}"
    )
    .read()?;
    let library = enabled
        .lines()
        .find(|line| line.starts_with("quorate v"))
        .context("no library")?;
    let engines: Vec<_> = library
        .split([' ', ','])
        .filter(|name| ENGINES.contains(name))
        .collect();
    ensure!(
        engines == [engine],
        "a dependency enables another engine: {library}"
    );

    // A test would build these programs within its timeout. The operators' program has all engines,
    // so it needs a separate build.
    cmd!(
        sh,
        "cargo build -q --profile test --package=quorate-cli --bin=quorate"
    )
    .run()?;
    cmd!(
        sh,
        "cargo build -q --profile test {arguments...} --examples --tests"
    )
    .run()?;
    sh.set_var("QUORATE_PROGRAMS", project.target().join("debug"));
    run_tests(&sh, arguments, Which::Default)?;
    Ok(cmd!(sh, "cargo test -q --no-fail-fast {arguments...} --doc").run()?)
}
