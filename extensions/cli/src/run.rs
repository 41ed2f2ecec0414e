//! [`run`]: executes a command line, reports its failure, and returns its exit code.

use std::ffi::OsString;
use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use clap_complete::Shell;
use quorate::internal::program_name;
use quorate_program::credentials::{CredentialsOptions, Program};
use serde_json::json;

use crate::cluster_state::ClusterState;
use crate::command_line::{Command, CommandLine};
use crate::console::{print, print_verbatim};
use crate::failure::{Failure, explain};
use crate::options::Options;
use crate::{
    archive, backup, change, change_engine, compare, exit_code, members, recover, restore, status,
    upgrade, wait,
};

/// Refresh interval of `watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The escape sequence that clears the terminal and moves the cursor to the top.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// Parses `words`, which begin with the name of the program, and then calls [`run`]. Prints the
/// help, the version or the error of an invalid command line instead, if `words` call for that.
pub async fn parse_and_run(words: Vec<OsString>) -> ExitCode {
    let is_json = words.iter().any(|word| word == "--json");
    match quorate_program::command_line::try_parse(CommandLine::definition(), words) {
        Ok(command_line) => run(&command_line).await,
        Err(error) if error.use_stderr() && is_json => {
            Failure::from(
                error
                    .to_string()
                    .trim_start_matches("error: ")
                    .trim_end()
                    .to_owned(),
            )
            .report(true);
            ExitCode::from(exit_code::USAGE)
        }
        Err(error) => {
            // The exit code is the same if the reader has closed the pipe.
            let _ = error.print();
            if error.use_stderr() {
                ExitCode::from(exit_code::USAGE)
            } else {
                ExitCode::SUCCESS
            }
        }
    }
}

/// Executes a command, prints its result or its failure, and returns the exit code for the process.
///
/// The command acts as the whole program. It blocks the thread for files and for the terminal, may
/// install signal handlers, and ends the process if the reader of standard output has closed the
/// pipe.
pub async fn run(command_line: &CommandLine) -> ExitCode {
    run_within(command_line, CommandLine::definition).await
}

/// Executes a command like [`run`]. `root` returns the definition of the whole program.
pub(crate) async fn run_within(
    command_line: &CommandLine,
    root: impl FnOnce() -> clap::Command,
) -> ExitCode {
    let CommandLine { options, command } = command_line;
    if let Command::Log(command) = command {
        if options.json {
            return command.run_with(|error| Failure::from(error.to_string()).report(true));
        }
        return command.run(&format!("{} log", program_name()));
    }
    match execute(command, options, root).await {
        Ok(exit_code) => exit_code,
        Err(failure) => {
            failure.report(options.json);
            ExitCode::FAILURE
        }
    }
}

/// Executes every command except `log`.
async fn execute(
    command: &Command,
    options: &Options,
    root: impl FnOnce() -> clap::Command,
) -> Result<ExitCode, Failure> {
    match command {
        Command::Completions { shell } => print_completions(*shell, root())?,
        Command::Credentials(settings) => create_credentials(settings, options)?,
        Command::Backup {
            file, check: true, ..
        } => backup::check(file, options).await?,
        Command::Archive(settings) => return archive::run(settings, options).await,
        #[cfg(feature = "partitions")]
        Command::Partitions(settings) => return crate::partitions::run(settings, options).await,
        Command::ChangeEngine(settings) => change_engine::run(settings, options).await?,
        Command::Recover(settings) => recover::run(settings, options).await?,
        Command::Restore(settings) if settings.is_offline() => {
            restore::run(settings, options).await?;
        }
        _ => return execute_on_cluster(command, options).await,
    }
    Ok(ExitCode::SUCCESS)
}

fn create_credentials(settings: &CredentialsOptions, options: &Options) -> Result<(), Failure> {
    let cluster = Some(options.cluster.as_str()).filter(|name| !name.is_empty());
    let report = settings.run(Program::Service, cluster)?;
    let text = if options.json {
        format!(
            "{}\n",
            json!({ "created": report.created, "kept": report.kept })
        )
    } else {
        report.to_string()
    };
    print(&text).map_err(Failure::after_change)
}

fn print_completions(shell: Shell, mut root: clap::Command) -> Result<(), String> {
    let mut completions = Vec::new();
    clap_complete::generate(shell, &mut root, program_name(), &mut completions);
    print_verbatim(&String::from_utf8_lossy(&completions))
}

/// Executes a command that connects to nodes.
async fn execute_on_cluster(command: &Command, options: &Options) -> Result<ExitCode, Failure> {
    let credentials = options.credentials.read()?;
    let endpoints = options.endpoints()?;
    let client = |endpoints: &[&str]| options.admin(endpoints, &credentials);
    let admin = client(&endpoints);
    match command {
        Command::Status { check } => {
            let is_healthy = status::show(
                &ClusterState::collect(&endpoints, options, &credentials).await,
                options,
            )?;
            return Ok(exit_code::of_check(is_healthy || !check));
        }
        Command::Watch => loop {
            let cluster = ClusterState::collect(&endpoints, options, &credentials).await;
            if !options.json && io::stdout().is_terminal() {
                print_verbatim(CLEAR)?;
            }
            if let Err(problem) = status::show(&cluster, options) {
                problem.report(options.json);
            }
            tokio::time::sleep(WATCH_INTERVAL).await;
        },
        Command::Wait(settings) => wait::run(&endpoints, &credentials, settings, options).await?,
        #[cfg(feature = "standalone")]
        Command::Bench(settings) => {
            crate::bench::run(&endpoints, client, settings, options).await?;
        }
        Command::Compare(settings) => {
            let are_equal = compare::run(&endpoints, &credentials, settings, options).await?;
            return Ok(exit_code::of_check(are_equal));
        }
        Command::Upgrade(settings) => {
            upgrade::run(&endpoints, &credentials, settings, options).await?;
        }
        #[cfg(feature = "partitions")]
        Command::Groups => crate::groups::show(&admin.groups().await, options)?,
        Command::Members => {
            let members = admin.members().await.map_err(|error| explain(&error))?;
            members::show(&members, options)?;
        }
        Command::Snapshot => {
            let upto = admin.take_snapshot().await.map_err(Failure::of_change)?;
            print(&if options.json {
                format!(
                    "{}\n",
                    options.json_in_group(json!({ "snapshot_index": upto.0 }))
                )
            } else {
                options.text_in_group(&format!(
                    "The snapshot covers everything up to entry {upto}.\n"
                ))
            })
            .map_err(Failure::after_change)?;
        }
        Command::Backup {
            file,
            overwrite,
            local,
            ..
        } => {
            backup::write(&admin, file, *overwrite, *local, options).await?;
        }
        Command::Restore(_) if options.group.is_some_and(|group| group != 0) => {
            return Err(
                "a restore bootstraps a new cluster, not a group of a host; leave out --group, or use --replace-in-host"
                    .to_owned()
                    .into(),
            );
        }
        Command::Restore(settings) => {
            let nodes: Vec<_> = endpoints
                .iter()
                .map(|endpoint| (*endpoint, client(&[*endpoint])))
                .collect();
            backup::restore(&nodes, &settings.file, options).await?;
        }
        Command::Change(change) => change::execute(&admin, change, options).await?,
        other => return Err(format!("{other:?} connects to no node").into()),
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    /// The command line of a program that offers the commands of `quorate`.
    #[derive(Parser)]
    enum Service {
        Admin(CommandLine),
    }

    #[tokio::test]
    async fn subcommand_of_another_program_returns_exit_code() {
        let empty = tempfile::tempdir().unwrap();
        let words = [
            "service",
            "admin",
            "recover",
            empty.path().to_str().unwrap(),
        ];
        let Service::Admin(command_line) = Service::try_parse_from(words).unwrap();
        assert_eq!(run(&command_line).await, ExitCode::FAILURE);
    }

    #[tokio::test]
    async fn invalid_command_line_returns_usage_code() {
        let words = ["quorate", "remove", "node-3"].map(OsString::from);
        assert_eq!(parse_and_run(words.into()).await, ExitCode::from(2));
    }
}
