//! The command `dev`, which runs a cluster of three members on this machine.

use std::io::{Write, stdout};
use std::path::PathBuf;

use clap::{Args, Command, value_parser};
use futures::future::join_all;
use quorate::client::Permission;
use quorate::engine::EngineName;
use quorate_program::{Explanation, LogOptions, printable_path};

use crate::configs::Configs;
use crate::credentials::Reloader;
use crate::member::{CommonOptions, MemberOptions, MemberSetup};
use crate::members::Members;
use crate::service::launcher::Launcher;
use crate::service::serve::PagePasswordOption;
use crate::service::servers::{PlannedServer, Server};
use crate::shape::Shape;

const IDS: [u16; 3] = [1, 2, 3];
/// The default endpoint of the operator's commands.
const CLIENT_PORT: u16 = 6400;

/// The flags of `dev`, without those of the library and of the service. A port is closed if the
/// service has removed its default.
#[derive(Debug, Args)]
pub(super) struct DevOptions {
    /// The parent of the nodes' data directories. Delete it to begin again.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// The client port of the first node. The other nodes use the next two ports.
    #[arg(long, value_name = "PORT", default_value = CLIENT_PORT.to_string(), value_parser = first_port())]
    client_port: Option<u16>,
    /// The port of the first node's gateway. The other nodes use the next two ports.
    #[arg(long, value_name = "PORT", default_value = "8000", value_parser = first_port())]
    gateway_port: Option<u16>,
    /// The port of the first node's status page. The other nodes use the next two ports.
    #[arg(long, value_name = "PORT", default_value = "8080", value_parser = first_port())]
    http_port: Option<u16>,
    #[command(flatten)]
    page_password: PagePasswordOption,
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
        .args_override_self(true)
        .mut_arg("data", |flag| flag.required(false).default_value(data))
}

/// Starts the members.
pub(super) async fn start<N>(
    options: &DevOptions,
    configs: &Configs,
    engine: EngineName,
    launcher: &Launcher<'_, N>,
    members: &mut Members<N>,
) -> Result<(), Explanation> {
    options.check_ports()?;
    let mut setups = Vec::new();
    let mut servers = Vec::new();
    for id in IDS {
        let mut setup = options.setup(id, configs.clone())?;
        setup.default_engine = engine;
        let gateway = options.gateway_port.map(|port| address(port, 1));
        servers.push(launcher.prepare(&mut setup, gateway, id - 1)?);
        setups.push(setup);
    }
    let endpoint = setups[0].options.client_listen.as_deref();
    let instructions = options.instructions(launcher, endpoint, &servers);
    let with_remedy = |error: Explanation| {
        error.with_further_remedy(
            "`dev --help` shows how to choose other ports or another directory",
        )
    };
    let bound = MemberSetup::bind_together(setups).await;
    let mut serving = Vec::new();
    for (member, servers) in bound.map_err(with_remedy)?.into_iter().zip(servers) {
        let started = launcher.start(members, member, servers).await;
        serving.push(started.map_err(with_remedy)?.serving());
    }
    // The suggested commands then work at once. The log explains a cluster without a leader.
    join_all(serving).await;
    // The members are useful even if nobody reads standard output.
    let _ = stdout().write_all(instructions.as_bytes());
    Ok(())
}

impl DevOptions {
    /// Rejects overlapping ports. The members' own check would name flags that `dev` does not have.
    fn check_ports(&self) -> Result<(), Explanation> {
        let flags = [
            (self.client_port, "--client-port"),
            (self.gateway_port, "--gateway-port"),
            (self.http_port, "--http-port"),
        ];
        let open = flags.into_iter();
        let mut ports: Vec<_> = open
            .filter_map(|(port, flag)| Some((port?, flag)))
            .collect();
        ports.sort_unstable();
        for (&(low, low_flag), &(high, high_flag)) in ports.iter().zip(ports.iter().skip(1)) {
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
        options.client_listen = self.client_port.map(|port| address(port, id));
        options.page.http = self.http_port.map(|port| address(port, id));
        let others = IDS.into_iter().filter(|other| *other != id);
        configs.status_page.pages = others
            .filter_map(|other| Some((u64::from(other).into(), self.page_url(other)?)))
            .collect();
        configs.node.strict_checks.get_or_insert(true);
        let reloader = Reloader::default();
        self.page_password.load(&mut configs, &reloader)?;
        let mut setup = MemberSetup::load(options, configs, reloader)?;
        if !self.common.client_secrets.are_required() {
            setup.access = setup.access.anonymous(Permission::Administer);
        }
        Ok(setup)
    }

    fn page_url(&self, id: u16) -> Option<String> {
        Some(format!("http://{}/", address(self.http_port?, id)))
    }

    /// Returns the text that shows how to use the cluster. `endpoint` is the client port of the
    /// first member, and `servers` has the servers of each member.
    fn instructions<N>(
        &self,
        launcher: &Launcher<'_, N>,
        endpoint: Option<&str>,
        servers: &[Vec<PlannedServer<N>>],
    ) -> String {
        let program = launcher.program;
        let shape = launcher.topology.shape();
        let mut lines = vec![format!(
            "Three members run, with their data in {}. Ctrl-C stops them.",
            printable_path(&self.data)
        )];
        let mut commands = Vec::new();
        for PlannedServer {
            name,
            ports,
            server,
        } in &servers[0]
        {
            if !matches!(server, Server::Gateway) {
                let same = servers.iter().flatten().filter(|it| it.name == *name);
                let addresses: Vec<_> = same.map(|it| it.ports.address.as_str()).collect();
                lines.push(format!("They run {name} on {}.", addresses.join(", ")));
            }
            commands.extend(ports.example.map(|example| example(&ports.address)));
        }
        if let Some(endpoint) = endpoint {
            let flag = (endpoint != address(CLIENT_PORT, 1)).then_some(endpoint);
            let flag = flag.map_or_default(|endpoint| format!(" --endpoint {endpoint}"));
            let call = commands.is_empty() && shape.has_commands();
            commands.push(format!("{program} status{flag}"));
            commands.extend((shape != Shape::Group).then(|| format!("{program} partitions{flag}")));
            commands.extend(call.then(|| format!("{program} call{flag} JSON")));
        }
        let gateway = self.gateway_port.filter(|_| shape.has_commands());
        let gateway = gateway.map(|port| address(port, 1));
        commands.extend(gateway.map(|at| format!("curl -d JSON http://{at}/v1/commands")));
        let page = self.page_url(1);
        commands.extend(page.map(|url| format!("{url} (the status page)")));
        format!("{} Try:\n  {}\n", lines.join("\n"), commands.join("\n  "))
    }
}
