//! Runs a program as PID 1, as a container does. Needs Linux with user namespaces.

use std::fs;
use std::process::{Command, Stdio};

use crate::process::Process;
use crate::wait::eventually_blocking;

const SIGTERM: u32 = 15;

/// Returns a command that runs the program of `command` in new `namespaces`, which are flags of
/// `unshare` and may end with a wrapper. Prints that the test is skipped if the system forbids them.
pub fn unshared(namespaces: &[&str], command: &Command) -> Option<Command> {
    let unshare = || {
        let mut unshare = Command::new("unshare");
        unshare.arg("--map-root-user").args(namespaces);
        unshare
    };
    let probe = unshare().arg("true").output();
    if !probe.is_ok_and(|output| output.status.success()) {
        println!("skipped: `unshare` fails; install util-linux, and allow user namespaces");
        return None;
    }
    let mut unshared = unshare();
    unshared.arg(command.get_program()).args(command.get_args());
    unshared.current_dir(command.get_current_dir().unwrap_or(".".as_ref()));
    Some(unshared)
}

/// Starts `command` as PID 1, with an input that stays open, and asserts that SIGTERM ends it.
#[track_caller]
pub fn assert_sigterm_ends(command: &Command) {
    let Some(mut unshared) = unshared(&["--pid", "--fork", "--kill-child"], command) else {
        return;
    };
    let parent = Process::start(unshared.stdin(Stdio::piped()));
    // The system discards a signal that arrives before the handler.
    let child = eventually_blocking("a handler of SIGTERM", || {
        assert_eq!(parent.exit_status(), None, "{command:?}");
        let children = fs::read_to_string(format!("/proc/{0}/task/{0}/children", parent.id()));
        let child = children.ok()?.trim().to_owned();
        let status = fs::read_to_string(format!("/proc/{child}/status")).ok()?;
        let mask = status.lines().find_map(|it| it.strip_prefix("SigCgt:"))?;
        let mask = u128::from_str_radix(mask.trim(), 16).ok()?;
        (mask & (1 << (SIGTERM - 1)) != 0).then_some(child)
    });
    let sent = Command::new("kill").args(["-TERM", &child]).status();
    assert!(sent.is_ok_and(|status| status.success()));
    assert_eq!(parent.wait().code(), Some(143), "{command:?}");
}
