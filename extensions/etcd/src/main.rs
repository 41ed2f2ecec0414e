//! `quorate-etcd`: a replicated store for etcd's clients. It accepts etcd's flags.

#![allow(
    unreachable_pub,
    reason = "nothing in a program is reached from outside"
)]

mod clients;
mod credentials;
mod flags;
mod lifecycle;
mod listen;
mod operators;
mod peers;
mod replay;
mod restore;
mod run;
mod self_signed;
mod wal_directory;

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::mpsc;
use std::thread;

use quorate_program::{Explanation, LogFormat, life_cycle, memory_limit_bytes, signals};

use flags::{Action, RestoreFlags, Settings};

/// File descriptors that a member reserves for its log, its snapshots and its peers.
const RESERVED_FILES: usize = 150;
/// Minimum connection limit of a port, however low the limit of open files is.
const CONNECTIONS_MIN: usize = 16;

fn main() -> ExitCode {
    signals::exit_by_default();
    // `etcdctl` shows and takes member IDs in this form.
    quorate_text::show_node_ids_in_hexadecimal();
    match parse_and_run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => {
            // All lines of a JSON log must parse.
            if LogFormat::installed() == Some(LogFormat::Json)
                && tracing::enabled!(tracing::Level::ERROR)
            {
                tracing::error!("{problem}");
            } else {
                quorate_program::print_error("quorate-etcd", &problem);
            }
            ExitCode::FAILURE
        }
    }
}

fn parse_and_run() -> Result<(), Explanation> {
    match std::env::args_os().nth(1) {
        Some(word) if word == "replay" => return replay::list(std::env::args_os().skip(1)),
        Some(word) if word == "credentials" => {
            return credentials::create(std::env::args_os().skip(1));
        }
        _ => {}
    }
    // A value that is not UTF-8 must fail as a wrong value does, and not count as unset.
    let text = |word: OsString| word.to_string_lossy().into_owned();
    let environment = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
    let arguments = std::env::args_os().skip(1).map(text);
    let (restore_flags, arguments) = RestoreFlags::extract(arguments)?;
    let (flags, mut members) = match Action::read(arguments, environment)? {
        // A broken pipe, as with `head`, is not an error.
        Action::Text(text) => return io::stdout().write_all(text.as_bytes()).or(Ok(())),
        Action::Member(flags) => (flags.clone(), vec![Settings::from_flags(&flags)?]),
        Action::Restore(file, flags) => {
            let settings = Settings::from_flags(&flags)?;
            return block_on(restore::restore(&file, settings, restore_flags));
        }
        Action::Local(flags) => (flags.clone(), Settings::local(&flags)?),
    };
    flags.logging()?.init();
    // All members have the same flags, so the warnings of the first member suffice.
    let of_settings = members.iter().take(1).flat_map(|member| &member.warnings);
    for warning in flags.warnings.iter().chain(of_settings) {
        tracing::warn!("{warning}");
    }
    limit_connections(&mut members);
    share_memory(&mut members);
    run_all(members)
}

/// Raises the limit of open files to its maximum, as etcd does, and limits client connections to
/// the descriptors that the members do not need.
fn limit_connections(members: &mut [Settings]) {
    let files = usize::try_from(life_cycle::raise_descriptor_limit()).unwrap_or(usize::MAX);
    let files_per_member = files / members.len().max(1);
    for member in members {
        let files_per_port =
            files_per_member.saturating_sub(RESERVED_FILES) / member.ports.len().max(1);
        member.server.connections_max = files_per_port
            .max(CONNECTIONS_MIN)
            .min(member.server.connections_max);
    }
}

/// Divides the memory limit among the members of this process.
fn share_memory(members: &mut [Settings]) {
    let share = memory_limit_bytes().and_then(|limit| limit.checked_div(members.len() as u64));
    for member in members {
        member.server.memory_bytes = share;
    }
}

fn block_on(work: impl Future<Output = Result<(), Explanation>>) -> Result<(), Explanation> {
    life_cycle::block_on(tokio::runtime::Builder::new_current_thread(), work)
}

/// Runs each member on its own thread, until all have stopped or any has failed.
fn run_all(members: Vec<Settings>) -> Result<(), Explanation> {
    let members = match <[_; 1]>::try_from(members) {
        // Use the main thread: on other threads, glibc extends the heap with a system call for each
        // page.
        Ok([only]) => return block_on(run::run(only)),
        Err(several) => several,
    };
    let (sender, ended) = mpsc::channel();
    for settings in members {
        let sender = sender.clone();
        let member = move || {
            // The receiver is gone once another member has failed.
            let _ = sender.send(block_on(run::run(settings)));
        };
        thread::Builder::new()
            .name("member".to_owned())
            .spawn(member)
            .map_err(|error| error.to_string())?;
    }
    drop(sender);
    ended.iter().collect()
}
