//! Runs the nemesis again as the first process of new user, PID, mount and network namespaces.
//!
//! In a user namespace, an ordinary user may create networks. The new network has no route to
//! anything else. When the first process of a PID namespace ends, the kernel kills all other
//! processes in it, so no member outlives the run.

use std::process::{self, Command, ExitCode, Stdio};
use std::{env, fmt, fs, io, thread};

use anyhow::{Context, Result, ensure};

use crate::SKIPPED;
use crate::options::{Options, programs};

const NAMESPACES: [&str; 8] = [
    "--user",
    "--map-root-user",
    "--net",
    "--mount",
    "--pid",
    "--fork",
    "--kill-child",
    "--mount-proc",
];

/// The error of a machine that lacks a program or a privilege.
#[derive(Debug)]
pub(crate) struct Unsupported(pub(crate) String);

impl fmt::Display for Unsupported {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl std::error::Error for Unsupported {}

/// Runs the nemesis in the sandbox, with a new directory. Deletes the directory unless the run
/// fails.
pub(crate) fn run(options: &Options) -> Result<ExitCode> {
    let probe = Command::new("unshare")
        .args(NAMESPACES)
        .arg("true")
        .status();
    let remedy = "install util-linux, and allow user namespaces";
    ensure!(
        probe.is_ok_and(|status| status.success()),
        Unsupported(format!("`unshare` fails: {remedy}"))
    );

    let parent = programs()?.with_file_name("nemesis");
    fs::create_dir_all(&parent).with_context(|| format!("cannot create {}", parent.display()))?;
    let prefix = format!("{}-{}-{}-", options.system, options.engine, options.seed);
    let directory = tempfile::Builder::new()
        .prefix(&prefix)
        .tempdir_in(parent)?
        .keep();

    let mut command = Command::new("unshare");
    command
        .args(NAMESPACES)
        .arg(env::current_exe()?)
        .args(env::args_os().skip(1));
    let mut sandbox = command
        .arg("--sandboxed")
        .arg(&directory)
        .stdin(Stdio::piped())
        .spawn()?;
    // The pipe closes however this process ends, and `prepare` then ends the sandbox.
    let _pipe = sandbox.stdin.take();
    let status = sandbox.wait()?;
    let is_skipped = status.code() == Some(SKIPPED.into());
    if is_skipped || (status.success() && !options.keep) {
        fs::remove_dir_all(&directory)?;
    } else {
        println!("logs and histories: {}", directory.display());
    }
    Ok(ExitCode::from(if is_skipped {
        SKIPPED
    } else {
        u8::from(!status.success())
    }))
}

/// Prepares the sandbox from the inside.
pub(crate) fn prepare() -> Result<()> {
    ensure!(process::id() == 1, "--sandboxed is internal: omit it");
    thread::spawn(|| {
        let _until_closed = io::copy(&mut io::stdin(), &mut io::sink());
        process::exit(1);
    });
    // `ip netns` and libfaketime name their files after process IDs, which are the same in every
    // sandbox.
    for directory in ["/var/run", "/dev/shm"] {
        let status = Command::new("mount")
            .args(["-n", "-t", "tmpfs", "tmpfs", directory])
            .status();
        ensure!(
            status.is_ok_and(|status| status.success()),
            Unsupported(format!(
                "cannot mount a private {directory} in a user namespace"
            ))
        );
    }
    Ok(())
}
