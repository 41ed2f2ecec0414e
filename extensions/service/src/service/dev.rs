//! The command `dev`, which runs a cluster of three members on this machine.

use std::io::{Write, stdout};
use std::path::PathBuf;

use clap::{Args, Command, value_parser};
use quorate::client::Permission;
use quorate::engine::EngineName;
use quorate_program::{Explanation, LogOptions, printable_path};

use crate::configs::Configs;
use crate::credentials::Reloader;
use crate::member::{CommonOptions, MemberOptions, MemberSetup};
use crate::members::Members;
use crate::servable::Servable;
use crate::service::launcher::Launcher;

const IDS: [u16; 3] = [1, 2, 3];
/// The default endpoint of the operator's commands.
const CLIENT_PORT: u16 = 6400;

/// The flags of `dev`, without those of the library and of the service.
#[derive(Debug, Args)]
pub(super) struct DevOptions {
    /// The parent of the nodes' data directories. Delete it to begin again.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// The client port of the first node. The other nodes use the next two ports.
    #[arg(long, value_name = "PORT", default_value_t = CLIENT_PORT, value_parser = first_port())]
    client_port: u16,
    /// The port of the first node's gateway. The other nodes use the next two ports.
    #[arg(long, value_name = "PORT", default_value_t = 8000, value_parser = first_port())]
    gateway_port: u16,
    /// The port of the first node's status page. The other nodes use the next two ports.
    #[arg(long, value_name = "PORT", default_value_t = 8080, value_parser = first_port())]
    http_port: u16,
    #[command(flatten)]
    common: CommonOptions,
    #[command(flatten, next_help_heading = "Logging")]
    pub(super) log: LogOptions,
}

fn first_port() -> clap::builder::RangedI64ValueParser<u16> {
    value_parser!(u16).range(1..=65533)
}

/// Returns the address of member `id`, if the first member has the port `first`.
fn address(first: u16, id: u16) -> String {
    format!("127.0.0.1:{}", first + (id - 1))
}

/// Returns the definition of the command.
pub(super) fn command(program: &str) -> Command {
    let data = format!("{program}-dev");
    DevOptions::augment_args(Command::new("dev"))
        .about("Run three nodes on this machine, with no configuration")
        .long_about(None)
        .mut_arg("data", |flag| flag.required(false).default_value(data))
}

/// Starts the members.
pub(super) async fn start<S: Servable>(
    options: &DevOptions,
    configs: &Configs,
    engine: EngineName,
    launcher: &Launcher<'_, S>,
    members: &mut Members<S>,
) -> Result<(), Explanation> {
    options.check_ports()?;
    let mut setups = Vec::new();
    let mut servers = Vec::new();
    for id in IDS {
        let mut setup = options.setup(id, configs.clone())?;
        setup.default_engine = engine;
        let gateway = address(options.gateway_port, id);
        servers.push(launcher.prepare(&mut setup, Some(gateway), id - 1)?);
        setups.push(setup);
    }
    let with_remedy = |error: Explanation| {
        error.with_further_remedy(
            "`dev --help` shows how to choose other ports or another directory",
        )
    };
    let bound = MemberSetup::bind_together(setups).await;
    for (member, servers) in bound.map_err(with_remedy)?.into_iter().zip(&servers) {
        let started = launcher.start(members, member, servers).await;
        let id = started.map_err(with_remedy)?.id();
        for server in servers.iter().filter(|server| server.own.is_some()) {
            tracing::info!("node {id} runs {} on {}", server.name(), server.address);
        }
    }
    // The members are useful even if nobody reads standard output.
    let _ = stdout().write_all(options.instructions(launcher.program).as_bytes());
    Ok(())
}

impl DevOptions {
    /// Rejects overlapping ports. The members' own check would name flags that `dev` does not have.
    fn check_ports(&self) -> Result<(), Explanation> {
        let mut ports = [
            (self.client_port, "--client-port"),
            (self.gateway_port, "--gateway-port"),
            (self.http_port, "--http-port"),
        ];
        ports.sort_unstable();
        for (&(low, low_flag), &(high, high_flag)) in ports.iter().zip(&ports[1..]) {
            if usize::from(high - low) < IDS.len() {
                let cause = format!("{low_flag} {low} and {high_flag} {high} overlap");
                let remedy =
                    "each flag takes three consecutive ports, so choose ports further apart";
                return Err(Explanation::new(cause).with_remedy(remedy));
            }
        }
        Ok(())
    }

    fn setup(&self, id: u16, mut configs: Configs) -> Result<MemberSetup, Explanation> {
        let data = self.data.join(format!("node-{id}"));
        let mut options = MemberOptions::new(id.into(), data, self.common.clone());
        options.client_listen = Some(address(self.client_port, id));
        options.page.http = Some(address(self.http_port, id));
        let others = IDS.into_iter().filter(|other| *other != id);
        configs.status_page.pages = others
            .map(|other| (u64::from(other).into(), self.page_url(other)))
            .collect();
        configs.node.strict_checks.get_or_insert(true);
        let mut setup = MemberSetup::load(options, configs, Reloader::default())?;
        if !self.common.client_secrets.are_required() {
            setup.access = setup.access.anonymous(Permission::Administer);
        }
        Ok(setup)
    }

    fn page_url(&self, id: u16) -> String {
        format!("http://{}/", address(self.http_port, id))
    }

    /// Returns the text that shows how to use the cluster.
    fn instructions(&self, program: &str) -> String {
        let endpoint = match self.client_port {
            CLIENT_PORT => String::new(),
            port => format!(" --endpoint {}", address(port, 1)),
        };
        format!(
            "Three members run, with their data in {}. Ctrl-C stops them. Try:
  {program} status{endpoint}
  {program} call{endpoint} JSON
  curl -d JSON http://{}/v1/commands
  {} (the status page)
",
            printable_path(&self.data),
            address(self.gateway_port, 1),
            self.page_url(1)
        )
    }
}
