//! The program: a [`Service`] with a Redis server, and with the subcommand `client`.

mod client;

use std::env;
use std::ffi::OsString;
use std::process::ExitCode;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, ArgGroup, Command, value_parser};
use quorate_service::{Explanation, Service};

use crate::member;
use crate::member::options::{FIRST_PORT, Listen, StoreOptions};
use crate::server::passwords;
use crate::state::store::Store;

/// Runs kv with the arguments of this process, and returns its exit code. `program` is the name of
/// the binary.
///
/// Creates its own tokio runtime, so the caller must not be inside a runtime.
pub fn run(program: &str) -> ExitCode {
    let mut words: Vec<OsString> = env::args_os().collect();
    let subcommand = words
        .get(1)
        .map_or_default(|it| it.to_string_lossy().trim().to_owned());
    // The arguments of `client` may be any key or value.
    if subcommand != "client"
        && let Err(message) = passwords::refuse_in_arguments(&words)
    {
        clap::Error::raw(ErrorKind::ArgumentConflict, message + "\n").exit();
    }
    let replacement = match subcommand.as_str() {
        "admin" => Some("redis-cli ADMIN WORDS".to_owned()),
        "unsafely-recover" => Some(format!("{program} recover DIRECTORY")),
        _ => None,
    };
    if let Some(replacement) = replacement {
        let message = format!("there is no subcommand `{subcommand}`; use `{replacement}`\n");
        clap::Error::raw(ErrorKind::InvalidSubcommand, message).exit();
    }
    if let "node" | "join" = subcommand.as_str() {
        words[1] = "serve".into();
        // With discovery, a machine finds out by itself whether it joins.
        let is_seeds = |word: &OsString| word.to_string_lossy().starts_with("--seeds");
        if subcommand == "join" && !words.iter().any(is_seeds) {
            words.insert(2, "--join".into());
        }
    }
    Service::in_memory(program, Store::default)
        .flags::<StoreOptions>()
        .about(
            "A replicated key-value store for clients of the Redis protocol. Without a subcommand, \
             it runs `dev`: three nodes on this machine, with clients at the ports 6401 to 6403",
        )
        .version(env!("CARGO_PKG_VERSION"))
        .cluster("kv")
        .variable_prefix("kv")
        .engine::<quorate::engine_by_feature!()>()
        .defaults(|configs| {
            configs.node.manual_finalize = false;
            // The three local nodes are as fast as any others.
            configs.node.strict_checks = Some(false);
        })
        .defaults_from_flags(|options, configs| options.apply_to(configs))
        .single_threaded()
        .password_server("the Redis server", |options, setup| {
            let (ports, server) = member::prepare(options, setup)?;
            Ok((ports, move |context, plain, encrypted| {
                server.run(context, plain, encrypted)
            }))
        })
        .subcommand("client", client::ABOUT, async |options| {
            Ok(client::run(options).await.map_err(Explanation::from)?)
        })
        .dev_by_default()
        .command_line(edit_command_line)
        .run_with(words)
}

fn edit_command_line(root: Command) -> Command {
    root.mut_subcommand("serve", edit_serve)
        .mut_subcommand("dev", edit_dev)
        .mut_subcommand("credentials", |command| {
            command.after_help(
                "For the Redis port, also pass client.secret to --requirepass-file, and admin.secret to --adminpass-file.",
            )
        })
        .after_help(
            "`node` is another name for `serve`, and `join` for `serve --join`.

Examples:
  quorate-kv
  quorate-kv status
  quorate-kv serve --help",
        )
}

fn edit_serve(serve: Command) -> Command {
    let encrypted = ["tls_listen", "client_listen", "gateway_listen", "https"];
    serve
        .mut_arg("cluster", verbatim)
        // An open client port would let local users bypass the passwords.
        .mut_arg("client_listen", closed)
        .mut_arg("tls_listen", |flag| flag.requires("client_tls_cert"))
        .mut_arg("client_tls_cert", |flag| flag.requires("encrypted"))
        .group(ArgGroup::new("encrypted").args(encrypted).multiple(true))
        .after_help(
            "Example, for the first of three initial members:
  quorate-kv serve --id 1 --data /var/lib/kv --listen 127.0.0.1:6379 \\
        --peer 1=10.0.0.1:7000,2=10.0.0.2:7000,3=10.0.0.3:7000 --secret-file member.secret \\
        --requirepass-file client.secret --adminpass-file admin.secret \\
        --client-listen 127.0.0.1:6400 --client-admin-secret-file admin.secret",
        )
}

fn edit_dev(dev: Command) -> Command {
    let first_port = value_parser!(u16).range(1..=65533).map(Listen::Local);
    let no_tls = |_: &str| Err::<String, _>("the three local nodes have no TLS; use `serve`");
    dev.mut_arg("cluster", verbatim)
        .mut_arg("data", |flag| flag.default_value("kv-data"))
        .mut_arg("listen", |flag| {
            flag.long("port")
                .value_name("PORT")
                .value_parser(first_port)
                .required(false)
                .default_value(FIRST_PORT.to_string())
                .help("The Redis port of the first node. The other nodes use the next two ports")
        })
        .mut_arg("tls_listen", |flag| flag.hide(true).value_parser(no_tls))
        .mut_arg("client_port", |flag| {
            flag.default_value(None).help(
                "The client port of the first node. The other nodes use the next two ports. By default \
                 6400, 6404 and 6405, but off with another --port or with a password",
            )
        })
        .mut_arg("gateway_port", closed)
        .mut_arg("http_port", closed)
}

/// Removes the default of a port.
fn closed(flag: Arg) -> Arg {
    let help = flag.get_help().map_or_default(ToString::to_string);
    flag.default_value(None).help(help + ". Off by default")
}

/// Leaves the parsing of `--cluster` to the module `format`.
fn verbatim(flag: Arg) -> Arg {
    flag.value_parser(value_parser!(String))
}
