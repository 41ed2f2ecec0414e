//! Checks with `strace` that code creates a directory durably, also where system calls fail.
//!
//! A check runs the calling test again in a child process, so it must be the first statement of
//! that test, and run on the test's own thread. In the child, the check only calls the code.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::{env, fs, thread};

use tempfile::TempDir;

/// The environment variable that tells the child process which directory to create.
const DIRECTORY_VARIABLE: &str = "QUORATE_TRACED_DIRECTORY";
/// The directory that the child creates, and its parent, relative to a temporary directory.
const DIRECTORY: &str = "a/x/y/state";
const PARENT: &str = "a/x/y";

/// Checks `create`, which creates the directory that it gets, and may write files in it:
///
/// * Every new level of the path is synced.
/// * A parent that cannot be read is no error, and neither is a file system that cannot sync a
///   directory.
/// * Any other failure of a sync is an error.
pub fn check_directory_creation<E: Display>(create: impl FnOnce(&Path) -> Result<(), E>) {
    let Some(synced) = synced_paths(create) else {
        return;
    };
    for level in ["a", "a/x", PARENT] {
        assert!(
            synced.iter().any(|path| path == level),
            "{level} is not among {synced:?}"
        );
    }
    Run::with_fault("/^open:error=EACCES", &[PARENT]).assert_success();
    Run::with_fault("fsync:error=EINVAL", &[PARENT, DIRECTORY]).assert_success();

    let failed = Run::with_fault("fsync:error=EIO", &[PARENT]);
    let message = String::from_utf8_lossy(&failed.output.stderr);
    let expected = format!("cannot sync {}: ", failed.root.join(PARENT).display());
    assert!(
        !failed.output.status.success() && message.contains(&expected),
        "{message}"
    );
}

/// Calls `create` with the directory `a/x/y/state`, of which only `a` exists. Returns the paths
/// from `a` on that it has synced, in order. Returns `None` in the child process, and without
/// `strace`.
pub fn synced_paths<E: Display>(
    create: impl FnOnce(&Path) -> Result<(), E>,
) -> Option<Vec<String>> {
    if let Some(directory) = env::var_os(DIRECTORY_VARIABLE) {
        if let Err(error) = create(Path::new(&directory)) {
            panic!("{error}");
        }
        return None;
    }
    if Command::new("strace").arg("--version").output().is_err() {
        println!("skipped: {}: strace is not installed", test_name());
        return None;
    }
    let run = Run::new(|_, _| {});
    run.assert_success();
    // A line looks like `71 fsync(3</tmp/root/a>) = 0`.
    let prefix = format!("<{}/", run.root.display());
    let mut synced = Vec::new();
    for line in run.trace.lines().filter(|line| line.contains("fsync(")) {
        if let Some((_, rest)) = line.split_once(&prefix)
            && let Some((path, _)) = rest.split_once('>')
        {
            synced.push(path.to_owned());
        }
    }
    Some(synced)
}

/// Returns the name of the running test, which the test harness gives to its thread.
fn test_name() -> String {
    thread::current()
        .name()
        .expect("the thread of a test has a name")
        .to_owned()
}

/// A finished run of the current test under `strace`.
struct Run {
    /// The path of the temporary directory, without symbolic links, as `strace` prints it.
    root: PathBuf,
    output: Output,
    trace: String,
    _directory: TempDir,
}

impl Run {
    /// Runs the test. `configure` gets the command of `strace`, and the temporary directory.
    fn new(configure: impl FnOnce(&mut Command, &Path)) -> Self {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let root = directory
            .path()
            .canonicalize()
            .expect("the directory exists");
        fs::create_dir(root.join("a")).expect("the directory is writable");
        let trace_file = root.join("trace");
        let mut strace = Command::new("strace");
        strace
            .args(["-f", "-qq", "-y", "-e", "trace=fsync,/^open", "-o"])
            .arg(&trace_file);
        configure(&mut strace, &root);
        strace.arg(env::current_exe().expect("the test has an executable"));
        strace
            .args(["--exact", &test_name(), "--nocapture"])
            .env(DIRECTORY_VARIABLE, root.join(DIRECTORY));
        let output = strace.output().expect("strace starts");
        let trace = fs::read_to_string(trace_file).unwrap_or_default();
        Self {
            root,
            output,
            trace,
            _directory: directory,
        }
    }

    /// Runs the test, and injects `fault` into the system calls on `paths`.
    fn with_fault(fault: &str, paths: &[&str]) -> Self {
        let run = Self::new(|strace, root| {
            strace.arg("-e").arg(format!("inject={fault}"));
            for path in paths {
                strace.arg("-P").arg(root.join(path));
            }
        });
        assert!(
            run.trace.contains("(INJECTED)"),
            "no call has met {fault}:\n{}",
            run.trace
        );
        run
    }

    fn assert_success(&self) {
        let message = String::from_utf8_lossy(&self.output.stderr);
        assert!(self.output.status.success(), "{message}\n{}", self.trace);
    }
}
