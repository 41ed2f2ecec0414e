//! Supports the command line of release 0.1.2, which has no subcommand. A new service does not need
//! this module.

use std::env;
use std::ffi::OsString;
use std::future::pending;
use std::process::ExitCode;

use clap::{CommandFactory, Parser};
use program::{address, command_line};
use quorate_service::gateway::http_port;
use quorate_service::{Context, NoFlags, Service, ServiceError};
use tokio::net::TcpListener;

use crate::{BODY_BYTES_MAX, Settings, routes};

#[derive(Parser)]
struct Released {
    id: u64,
    #[arg(long, value_parser = address::listen)]
    http: String,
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

/// Runs `service` with either form of the command line.
pub(crate) fn run(service: Service<Settings, NoFlags>) -> ExitCode {
    let begins_with_id = env::args_os()
        .nth(1)
        .is_some_and(|word| word.to_string_lossy().parse::<u64>().is_ok());
    let released: Released = match command_line::try_parse(Released::command(), env::args_os()) {
        Ok(released) => released,
        Err(error) if begins_with_id => error.exit(),
        Err(_) => return service.run(),
    };
    let address = released.http.clone();
    service
        .before_start(|_, setup| {
            setup.options.client_listen = None;
            Ok(())
        })
        .task("http", move |context| serve(address.clone(), context))
        .run_with(released.into_words())
}

/// Serves the routes alone, and for any host name. A gateway would also accept other commands.
async fn serve(address: String, context: Context<Settings, NoFlags>) -> Result<(), ServiceError> {
    let listener = TcpListener::bind(&address).await;
    let listener = listener.map_err(|error| format!("--http {address}: {error}"))?;
    // A request is in memory as a body, as a command and as a response.
    let connections_max = http_port::connections_max(3 * BODY_BYTES_MAX);
    http_port::serve(listener, routes(context.node), connections_max, pending()).await;
    Ok(())
}

impl Released {
    /// Returns the command line in today's form.
    fn into_words(self) -> Vec<OsString> {
        let mut words = Vec::from(["http-service", "serve", "--data"].map(OsString::from));
        words.extend([self.data, format!("--id={}", self.id).into()]);
        let peers = (1..).zip(self.peers);
        words.extend(peers.map(|(id, address)| format!("--peer={id}={address}").into()));
        if let Some(format) = self.log_format {
            words.extend(["--log-format".into(), format]);
        }
        words
    }
}
