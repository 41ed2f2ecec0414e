//! The commands as subcommands of the program of a service, which runs a single group.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::Resettable;
use clap::error::ErrorKind;
use clap::{Arg, ArgMatches, CommandFactory, FromArgMatches};
use quorate::internal::ServiceSignature;

use crate::change::Change;
use crate::command_line::{Command, CommandLine, SHARED_HEADING, uses};
use crate::exit_code;
use crate::options::{Options, ServiceKind};
use crate::run::run_within;

/// Returns the definitions of the commands that apply to a single group. Each has the shared flags
/// itself, because the service's other subcommands use the same names with other meanings.
pub fn service_commands() -> Vec<clap::Command> {
    let quorate = CommandLine::command();
    let adapted = quorate.get_subcommands().cloned().filter_map(adapt);
    // The service decides the order in its help.
    let unordered = adapted.map(|command| command.display_order(Resettable::Reset));
    unordered.map(with_shared_flags).collect()
}

/// Removes from `command` what a service lacks. Returns `None` if that is the whole command.
fn adapt(command: clap::Command) -> Option<clap::Command> {
    Some(match command.get_name() {
        // Cargo unifies features, so a service may be built together with the program `quorate`.
        "bench" | "groups" | "partitions" => return None,
        "compare" => command.about(
            "Compare the states of all replicas while the cluster serves, and exit with 3 if they differ",
        ),
        "upgrade" => command.about(
            "Show the progress of an upgrade; with `finalize`, let the new version take effect",
        ),
        "restore" => command
            .about("Create the data directory of a new cluster's member from a backup or an archive")
            .mut_arg("into", |into| {
                into.required(true).help("The data directory of the new member, on this machine. It must be empty or missing")
            })
            .mut_arg("replace_in_host", refused::<PathBuf>)
            .mut_arg("source_group", refused::<u32>),
        "recover" => command
            .mut_arg("replace_in_host", refused::<PathBuf>)
            .mut_arg("state", refused::<PathBuf>)
            .mut_arg("state_into", refused::<PathBuf>),
        _ => command,
    })
}

/// Adds the flags of [`Options`] to `command`, which refuses `--group`.
pub fn with_shared_flags(command: clap::Command) -> clap::Command {
    with_group_flag(command).mut_arg("group", refused::<u32>)
}

/// Adds the flags of [`Options`] to `command`, including `--group`.
pub(crate) fn with_group_flag(command: clap::Command) -> clap::Command {
    let quorate = CommandLine::command();
    let name = command.get_name().to_owned();
    // The `log` of a service also lists the commands of a running member.
    let flags = quorate.get_arguments().map(|flag| {
        let is_used = name == "log" || uses(&name, flag);
        flag.clone().hide(!is_used).help_heading(SHARED_HEADING)
    });
    command.args(flags)
}

/// Hides `flag`, and refuses each value. The flag must exist, because the options have its field.
fn refused<T: Clone + Send + Sync + 'static>(flag: Arg) -> Arg {
    let refuse = |_: &str| Err::<T, _>("this flag does not apply to this service");
    flag.hide(true).env(None).value_parser(refuse)
}

/// Executes the command `name` of [`service_commands`] with its `matches`, like
/// [`run`](crate::run::run). `root` is the definition of the whole program.
pub async fn run_in_service(
    service: ServiceKind,
    signature: ServiceSignature,
    root: clap::Command,
    name: &str,
    matches: &ArgMatches,
) -> ExitCode {
    match command_line(name, matches) {
        Ok(mut command_line) => {
            command_line.options.service = Some(service);
            command_line.options.signature = Some(signature);
            command_line.options.serve_flags =
                root.find_subcommand("serve").map_or_default(required_flags);
            run_within(&command_line, || root).await
        }
        Err(error) => {
            let _ = error.print();
            ExitCode::from(exit_code::USAGE)
        }
    }
}

/// Returns the flags that `serve` requires beside `--id` and `--data`, each after a space.
fn required_flags(serve: &clap::Command) -> String {
    let required = serve.get_arguments().filter(|flag| flag.is_required_set());
    let with_value = |flag: &Arg| {
        let name = flag.get_long().filter(|it| !matches!(*it, "id" | "data"))?;
        let value = flag.get_value_names().and_then(<[_]>::first);
        Some(format!(" --{name} {}", value.map_or("VALUE", |it| it)))
    };
    required.filter_map(with_value).collect()
}

/// Converts the matches of a subcommand. The derived conversion needs the matches of its parent.
pub(crate) fn command_line(name: &str, matches: &ArgMatches) -> Result<CommandLine, clap::Error> {
    let command = match name {
        "status" => Command::Status {
            check: matches.get_flag("check"),
        },
        "wait" => Command::Wait(FromArgMatches::from_arg_matches(matches)?),
        "watch" => Command::Watch,
        #[cfg(feature = "partitions")]
        "groups" => Command::Groups,
        #[cfg(feature = "partitions")]
        "partitions" => Command::Partitions(FromArgMatches::from_arg_matches(matches)?),
        "members" => Command::Members,
        "compare" => Command::Compare(FromArgMatches::from_arg_matches(matches)?),
        "upgrade" => Command::Upgrade(FromArgMatches::from_arg_matches(matches)?),
        "snapshot" => Command::Snapshot,
        "backup" => Command::Backup {
            file: required(matches, "file")?,
            overwrite: matches.get_flag("overwrite"),
            local: matches.get_flag("local"),
            check: matches.get_flag("check"),
        },
        "archive" => Command::Archive(FromArgMatches::from_arg_matches(matches)?),
        "restore" => Command::Restore(FromArgMatches::from_arg_matches(matches)?),
        "recover" => Command::Recover(FromArgMatches::from_arg_matches(matches)?),
        "change-engine" => Command::ChangeEngine(FromArgMatches::from_arg_matches(matches)?),
        "log" => Command::Log(FromArgMatches::from_arg_matches(matches)?),
        "credentials" => Command::Credentials(FromArgMatches::from_arg_matches(matches)?),
        "completions" => Command::Completions {
            shell: required(matches, "shell")?,
        },
        _ => Command::Change(change(name, matches)?),
    };
    let options = Options::from_arg_matches(matches)?;
    Ok(CommandLine { options, command })
}

fn change(name: &str, matches: &ArgMatches) -> Result<Change, clap::Error> {
    Ok(match name {
        "add" => Change::Add {
            id: required(matches, "id")?,
            address: required(matches, "address")?,
            learner: matches.get_flag("learner"),
        },
        "promote" => Change::Promote {
            id: required(matches, "id")?,
        },
        "remove" => Change::Remove {
            id: required(matches, "id")?,
            force: matches.get_flag("force"),
        },
        "address" => Change::Address {
            id: required(matches, "id")?,
            address: required(matches, "address")?,
        },
        "transfer" => Change::Transfer {
            id: matches.get_one("id").copied(),
        },
        _ => return Err(clap::Error::new(ErrorKind::InvalidSubcommand)),
    })
}

fn required<T: Clone + Send + Sync + 'static>(
    matches: &ArgMatches,
    id: &str,
) -> Result<T, clap::Error> {
    let value = matches.get_one(id).cloned();
    value.ok_or_else(|| clap::Error::new(ErrorKind::MissingRequiredArgument))
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[test]
    fn service_has_the_same_commands_with_any_features() {
        let commands = service_commands();
        let names: Vec<_> = commands.iter().map(clap::Command::get_name).collect();
        assert_eq!(
            names.join(" "),
            "status wait watch members add promote remove address transfer compare upgrade \
             snapshot backup archive restore recover change-engine log credentials completions"
        );
    }

    #[test]
    fn every_command_of_service_parses_as_in_quorate() {
        let root = clap::Command::new("counter").subcommands(service_commands());
        for command in root.get_subcommands() {
            let name = command.get_name();
            let arguments = match name {
                "status" => "--check",
                "add" => "4 10.0.0.4:7000 --learner",
                "promote" | "transfer" => "4",
                "remove" => "4 --force",
                "address" => "4 10.0.0.4:7000",
                "upgrade" => "finalize",
                "backup" => "file --local",
                "archive" | "recover" | "credentials" => "directory",
                "restore" => "file --into new --new-cluster b",
                "change-engine" => "directory copy --engine raft",
                "log" => "verify directory",
                "completions" => "bash",
                _ => "",
            };
            let line = format!("counter {name} {arguments} -e 10.0.0.1:6400 --yes");
            let matches = root.clone().try_get_matches_from(line.split_whitespace());
            let matches = matches.unwrap();
            let parsed = command_line(name, matches.subcommand_matches(name).unwrap()).unwrap();
            let expected = CommandLine::try_parse_from(line.split_whitespace()).unwrap();
            assert_eq!(format!("{parsed:?}"), format!("{expected:?}"));
        }
    }
}
