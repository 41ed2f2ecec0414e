//! The subcommand `credentials`: creates the secrets, the passwords and the certificates of a cluster.

use std::io::{self, Write};

use clap::Args;
use quorate_program::Explanation;
use quorate_program::credentials::{CredentialsOptions, Program};

use crate::units::name;

/// The options of `kv credentials`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("client", |flag| flag.hide(true).value_parser(no_client_certificate)),
    mut_arg("permission", |flag| flag.hide(true))
)]
pub(crate) struct Credentials {
    #[command(flatten)]
    options: CredentialsOptions,
    /// The cluster's name, for the certificates of --node.
    #[arg(long, default_value = "kv", value_name = "NAME", value_parser = name)]
    cluster: String,
}

fn no_client_certificate(_: &str) -> Result<String, &'static str> {
    Err("the clients of kv authenticate with passwords and secrets; leave this flag out")
}

pub(crate) fn run(credentials: &Credentials) -> Result<(), Explanation> {
    let report = credentials
        .options
        .run(Program::Kv, Some(&credentials.cluster))?;
    // The files exist even if the reader has closed the pipe.
    write!(io::stdout(), "{report}").or(Ok(()))
}
