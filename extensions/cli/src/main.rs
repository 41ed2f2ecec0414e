//! `quorate`: the command-line tool for inspecting and changing any cluster that runs on quorate.

mod backup;
mod bench;
mod change;
mod compare;
mod credentials;
mod failure;
mod groups;
mod new_member;
mod options;
mod paced;
mod partitions;
mod recover;
mod restore;
mod status;
mod survey;
mod target;
mod text;
mod wait;

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::time::Duration;

use clap::CommandFactory;
use quorate::admin::Membership;
use serde_json::json;

use failure::Failure;
use options::{Command, Options};
use survey::ClusterSurvey;

/// Refresh interval of `watch`.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The escape sequence that clears the terminal and moves the cursor to the top.
const CLEAR: &str = "\x1b[2J\x1b[H";
/// clap's exit code for an invalid command line.
const USAGE_EXIT_CODE: u8 = 2;
/// The exit code of `status --check` and of `compare` for a cluster that serves, but has a problem.
const PROBLEM_EXIT_CODE: i32 = 3;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let options = match program::command_line::try_parse::<Options>(Options::command(), std::env::args_os()) {
        Ok(options) => options,
        Err(error) if error.use_stderr() && std::env::args_os().any(|word| word == "--json") => {
            Failure::from(error.to_string().trim_start_matches("error: ").trim_end().to_owned()).report(true);
            return ExitCode::from(USAGE_EXIT_CODE);
        }
        Err(error) => error.exit(),
    };
    if let Command::Log(command) = &options.command {
        if options.json {
            return command.run_with(|error| Failure::from(error.to_string()).report(true));
        }
        return command.run("quorate log");
    }
    match run(&options).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            failure.report(options.json);
            ExitCode::FAILURE
        }
    }
}

/// Prints to standard output. On a broken pipe, as with `head`, exits with code 0 and no message.
fn print(text: &str) -> Result<(), String> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        written => written.map_err(|error| error.to_string()),
    }
}

/// Executes every command except `log`.
async fn run(options: &Options) -> Result<(), Failure> {
    match &options.command {
        Command::Completions { shell } => {
            let mut completions = Vec::new();
            clap_complete::generate(*shell, &mut Options::command(), "quorate", &mut completions);
            Ok(print(&String::from_utf8_lossy(&completions))?)
        }
        Command::Backup { file, check: true, .. } => Ok(backup::check(file, options).await?),
        Command::Partitions(settings) => partitions::run(settings, options).await,
        Command::Recover(settings) => recover::run(settings, options).await,
        Command::Restore(settings) => match &settings.new.into {
            Some(into) => restore::into_directory(settings, into, options).await,
            None => run_on_cluster(options).await,
        },
        _ => run_on_cluster(options).await,
    }
}

/// Executes a command that connects to nodes.
async fn run_on_cluster(options: &Options) -> Result<(), Failure> {
    let credentials = options.credentials.read()?;
    let endpoints = options.endpoints()?;
    let client = |endpoints: &[&str]| options.admin(endpoints, &credentials);
    let admin = client(&endpoints);
    match &options.command {
        Command::Status { check } => {
            let is_healthy =
                status::show(&ClusterSurvey::run(&endpoints, options, &credentials).await, options)?;
            if *check && !is_healthy {
                std::process::exit(PROBLEM_EXIT_CODE);
            }
            Ok(())
        }
        Command::Watch => loop {
            let survey = ClusterSurvey::run(&endpoints, options, &credentials).await;
            if !options.json && io::stdout().is_terminal() {
                print(CLEAR)?;
            }
            if let Err(problem) = status::show(&survey, options) {
                Failure::from(problem).report(options.json);
            }
            tokio::time::sleep(WATCH_INTERVAL).await;
        },
        Command::Wait(settings) => Ok(wait::run(&endpoints, &credentials, settings, options).await?),
        Command::Bench(settings) => Ok(bench::run(&endpoints, client, settings, options).await?),
        Command::Compare => {
            if !compare::run(&endpoints, &credentials, options).await? {
                std::process::exit(PROBLEM_EXIT_CODE);
            }
            Ok(())
        }
        Command::Groups => Ok(groups::show(&admin.groups().await, options)?),
        Command::Members => {
            let members = admin.members().await.map_err(program::Explanation::from)?;
            Ok(show_members(&members, options)?)
        }
        Command::Snapshot => {
            let upto = admin.take_snapshot().await.map_err(Failure::of_change)?;
            print(&if options.json {
                format!("{}\n", options.json_in_group(json!({ "snapshot_index": upto.0 })))
            } else {
                options.text_in_group(&format!("The snapshot covers everything up to entry {upto}.\n"))
            })
            .map_err(Failure::after_change)
        }
        Command::Backup { file, overwrite, local, .. } => {
            backup::write(&admin, file, *overwrite, *local, options).await
        }
        Command::Restore(_) if options.group.is_some_and(|group| group != 0) => {
            Err("a restore bootstraps a new cluster, not a group of a host; leave out --group"
                .to_owned()
                .into())
        }
        Command::Restore(settings) => {
            let nodes: Vec<_> = endpoints.iter().map(|endpoint| (*endpoint, client(&[*endpoint]))).collect();
            backup::restore(&nodes, &settings.file, options).await
        }
        _ => change::execute(&admin, options).await,
    }
}

fn show_members(members: &Membership, options: &Options) -> Result<(), String> {
    if options.json {
        return print(&format!("{}\n", members_json(members, options)));
    }
    let heading = options.group.map_or_else(String::new, |group| format!("Group {group}:\n"));
    print(&(heading + &status::membership_table(members)))
}

fn members_json(members: &Membership, options: &Options) -> serde_json::Value {
    let member = |id| {
        options.json_in_group(json!({
            "node": format!("{id}"),
            "address": members.address(id),
            "votes": members.is_voter(id),
        }))
    };
    members.members().map(member).collect()
}
