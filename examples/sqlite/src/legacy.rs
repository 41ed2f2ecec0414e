//! Converts the command lines of release 0.1.2, which begin with `--secret FILE`. A new service does
//! not need this module.

use std::env;
use std::ffi::OsString;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser, Subcommand};
use program::{command_line, list};
use replicated_sqlite::cluster_name;

#[derive(Parser)]
struct Released {
    #[arg(long)]
    secret: OsString,
    #[arg(long, default_value_t = cluster_name())]
    cluster: String,
    #[arg(
        long,
        default_value = "1=127.0.0.1:6401,2=127.0.0.1:6402,3=127.0.0.1:6403"
    )]
    members: String,
    #[arg(long)]
    log_format: Option<OsString>,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    Serve {
        id: OsString,
        #[arg(long)]
        data: OsString,
        #[arg(long)]
        listen: OsString,
        #[arg(
            long,
            default_value = "1=127.0.0.1:7001,2=127.0.0.1:7002,3=127.0.0.1:7003"
        )]
        peers: Vec<OsString>,
        #[arg(long)]
        initial: Option<OsString>,
        #[arg(long)]
        join: bool,
        #[arg(long, default_value = "raft")]
        engine: OsString,
        #[arg(long)]
        webhook: Option<OsString>,
        #[arg(long)]
        feed: Option<OsString>,
        #[arg(long)]
        keep_bytes: Option<OsString>,
    },
    #[command(external_subcommand)]
    Client(Vec<OsString>),
}

/// Returns the arguments of this process in today's form.
pub(crate) fn words() -> Vec<OsString> {
    let words: Vec<_> = env::args_os().collect();
    let is_secret = |word: &OsString| word.to_string_lossy().split('=').next() == Some("--secret");
    if !words.iter().any(is_secret) {
        return words;
    }
    let released: Released = match command_line::try_parse(Released::command(), &words) {
        Ok(released) => released,
        Err(error) if error.kind() == ErrorKind::DisplayHelp => {
            return words.into_iter().take(1).chain(["--help".into()]).collect();
        }
        Err(error) => error.exit(),
    };
    let mut flags = vec![
        ("--secret-file", Some(released.secret.clone())),
        ("--cluster", Some(released.cluster.into())),
    ];
    let mut command = match released.action {
        Action::Client(command) => {
            let members = list::split(&released.members);
            let address = |member: &String| member.rsplit('=').next().map(OsString::from);
            flags.extend(members.iter().map(|member| ("--endpoint", address(member))));
            command
        }
        Action::Serve {
            id,
            data,
            listen,
            peers,
            initial,
            join,
            engine,
            webhook,
            feed,
            keep_bytes,
        } => {
            flags.extend(peers.into_iter().map(|peers| ("--peers", Some(peers))));
            flags.extend([
                ("--id", Some(id)),
                ("--data", Some(data)),
                ("--client-listen", Some(listen)),
                ("--client-admin-secret-file", Some(released.secret)),
                ("--initial", initial),
                ("--engine", Some(engine)),
                ("--webhook", webhook),
                ("--feed", feed),
                ("--log-format", released.log_format),
                ("--node.keep-bytes", keep_bytes),
                ("--node.manual-finalize", Some("false".into())),
            ]);
            let join = join.then_some("--join");
            ["serve"].into_iter().chain(join).map(Into::into).collect()
        }
    };
    let flags = flags
        .into_iter()
        .filter_map(|(name, value)| Some([name.into(), value?]));
    command.splice(1..1, flags.flatten());
    words.into_iter().take(1).chain(command).collect()
}
