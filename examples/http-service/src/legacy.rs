//! Converts the command line of release 0.1.2, which has no subcommand. A new service does not need
//! this module.

use std::env;
use std::ffi::OsString;

use clap::{CommandFactory, Parser};
use program::command_line;

#[derive(Parser)]
struct Released {
    id: u64,
    #[arg(long)]
    http: OsString,
    #[arg(long)]
    data: OsString,
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
    )]
    peers: Vec<String>,
    #[arg(long)]
    log_format: Option<OsString>,
}

/// Returns the arguments of this process in today's form.
pub(crate) fn words() -> Vec<OsString> {
    let words: Vec<_> = env::args_os().collect();
    let parsed = command_line::try_parse(Released::command(), words.clone());
    let Ok(released) = parsed else {
        return words;
    };
    let Released {
        id,
        http,
        data,
        peers,
        log_format,
    } = released;
    let peers = (1..)
        .zip(peers)
        .map(|(id, address)| format!("--peer={id}={address}").into());
    let fixed = ["http-service", "serve", "--client-listen=127.0.0.1:0"].map(OsString::from);
    let own = [
        format!("--id={id}").into(),
        "--gateway-listen".into(),
        http,
        "--data".into(),
        data,
    ];
    let log = log_format
        .into_iter()
        .flat_map(|format| ["--log-format".into(), format]);
    fixed
        .into_iter()
        .chain(own)
        .chain(peers)
        .chain(log)
        .collect()
}
