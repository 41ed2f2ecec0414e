//! The command `serve`, which runs a member.

use std::path::PathBuf;

use clap::{Args, Command};
use quorate::Status;
use quorate::client::Permission;
use quorate::engine::EngineName;
use quorate_program::{Explanation, LogOptions, address, systemd};
use quorate_status_page::PagePassword;

use crate::configs::Configs;
use crate::credentials::Reloader;
use crate::member::{BoundMember, MemberOptions, MemberSetup};
use crate::members::Members;
use crate::service::launcher::Launcher;
use crate::service::servers::PlannedServer;
use crate::shape::Shape;

const PASSWORD_FLAG: &str = "--http-password-file";

/// The flags of `serve`, without those of the library and of the service.
#[derive(Debug, Args)]
pub(super) struct ServeOptions {
    #[command(flatten)]
    member: MemberOptions,
    /// The address of the JSON gateway, such as 0.0.0.0:8000. Off by default. The gateway has the
    /// TLS and the secrets of the client port.
    #[arg(long, value_name = "ADDR", value_parser = address::listen_or_port, help_heading = "Node")]
    gateway_listen: Option<String>,
    /// A directory with an existing, closed database that a new cluster begins with. All initial
    /// members need the same files.
    #[arg(
        long,
        value_name = "DIR",
        conflicts_with = "join",
        help_heading = "Cluster"
    )]
    initial: Option<PathBuf>,
    #[command(flatten)]
    page_password: PagePasswordOption,
    #[command(flatten)]
    authorities: ClientAuthorities,
    #[command(flatten, next_help_heading = "Logging")]
    pub(super) log: LogOptions,
}

/// The flag with the password of the status page.
#[derive(Debug, Args)]
pub(super) struct PagePasswordOption {
    /// A file with the password for the status page and /metrics. SIGHUP reloads the file.
    #[arg(long, value_name = "FILE", help_heading = "Status page and metrics")]
    http_password_file: Option<PathBuf>,
}

impl PagePasswordOption {
    /// Reads the file into `configs`, and adds it to `reloader`.
    pub(super) fn load(
        &self,
        configs: &mut Configs,
        reloader: &Reloader,
    ) -> Result<(), Explanation> {
        configs.status_page.password_option = Some(PASSWORD_FLAG.to_owned());
        if let Some(path) = &self.http_password_file {
            let password = PagePassword::from_file(path).map_err(Explanation::new)?;
            configs.status_page.password = Some(password.clone());
            if let Some(fingerprints) = quorate_status_page::internal::fingerprints(&password) {
                reloader.rank(Permission::Read, fingerprints);
            }
            reloader.add(PASSWORD_FLAG, move || {
                password.reload().map_err(|error| error.to_string())?;
                Ok(format!("{PASSWORD_FLAG} was read again"))
            });
        }
        Ok(())
    }
}

/// The flags that grant permissions to clients' certificates.
#[derive(Debug, Args)]
#[command(next_help_heading = "Certificates of clients")]
struct ClientAuthorities {
    /// The certificate of a CA whose clients may read. SIGHUP reloads the file.
    #[arg(
        long = "client-read-ca",
        value_name = "FILE",
        requires = "client_tls_cert"
    )]
    read: Option<PathBuf>,
    /// The certificate of a CA whose clients may read and write.
    #[arg(long = "client-ca", value_name = "FILE", requires = "client_tls_cert")]
    write: Option<PathBuf>,
    /// The certificate of a CA whose clients may also change the cluster.
    #[arg(
        long = "client-admin-ca",
        value_name = "FILE",
        requires = "client_tls_cert"
    )]
    administer: Option<PathBuf>,
}

impl ClientAuthorities {
    fn by_permission(self) -> Vec<(Permission, PathBuf)> {
        let files = [
            (Permission::Read, self.read),
            (Permission::Write, self.write),
            (Permission::Administer, self.administer),
        ];
        let files = files.into_iter();
        files
            .filter_map(|(permission, file)| Some((permission, file?)))
            .collect()
    }
}

/// Returns the definition of the command.
pub(super) fn command(program: &str, shape: Shape, is_on_disk: bool) -> Command {
    let add = add_command(program, shape);
    let examples = format!(
        "Examples:
  The first of three initial members:
    {program} serve --id 1 --data /var/lib/{program} \\
        --peer 1=10.0.0.1:7000,2=10.0.0.2:7000,3=10.0.0.3:7000 --secret-file member.secret \\
        --client-listen 0.0.0.0:6400 --client-admin-secret-file admin.secret

  A further member, which `{add} 4 10.0.0.4:7000` then adds:
    {program} serve --config {program}.toml --id 4 --peer-listen 0.0.0.0:7000

  A file with all settings, also those of the library:
    {program} config > {program}.toml"
    );
    ServeOptions::augment_args(Command::new("serve"))
        .about("Run a node. The same command line starts, joins and restarts it")
        .long_about(None)
        .after_help(examples)
        .mut_arg("client_listen", |arg| arg.default_value("127.0.0.1:6400"))
        .mut_arg("initial", |arg| arg.hide(!is_on_disk))
        .mut_group("http_ports", |group| group.arg("gateway_listen"))
}

/// Reads the files that the flags name.
fn load(
    options: ServeOptions,
    mut configs: Configs,
    is_on_disk: bool,
) -> Result<MemberSetup, Explanation> {
    if options.initial.is_some() && !is_on_disk {
        let cause = "--initial is for a state on disk, and this service keeps its state in memory";
        return Err(Explanation::new(cause).with_remedy("leave it out"));
    }
    let reloader = Reloader::default();
    options.page_password.load(&mut configs, &reloader)?;
    let mut member = options.member;
    member.credentials.client_authorities = options.authorities.by_permission();
    let mut setup = MemberSetup::load(member, configs, reloader)?;
    setup.initial = options.initial;
    Ok(setup)
}

/// Starts the member.
pub(super) async fn start<N>(
    options: ServeOptions,
    configs: Configs,
    engine: EngineName,
    launcher: &Launcher<'_, N>,
    members: &mut Members<N>,
) -> Result<(), Explanation> {
    let gateway = options.gateway_listen.clone();
    let mut setup = load(options, configs, launcher.topology.is_on_disk())?;
    setup.default_engine = engine;
    let servers = launcher.prepare(&mut setup, gateway, 0)?;
    setup.credentials.reloader().reload_on_sighup()?;
    let member = setup.bind().await?;
    let ports = ports(&member, &servers);
    let options = member.setup.options.clone();
    // A standby machine may wait for ever, and the service manager must not end it for that.
    if options.uses_discovery() {
        let seeds = options.discovery.seeds.join(", ");
        tracing::info!("looking for cluster {} at {seeds}", options.common.cluster);
        systemd::notify_ready();
    }
    let status = launcher.start(members, member, servers).await?.status();
    let add = add_command(launcher.program, launcher.topology.shape());
    announce(&add, &status, &options, &ports);
    Ok(())
}

/// Lists the addresses that the member listens on.
fn ports<N>(member: &BoundMember, servers: &[PlannedServer<N>]) -> String {
    let options = &member.setup.options;
    let peers = member.peer_address().to_string();
    let ports = [
        ("members", Some(peers.as_str())),
        ("clients", options.client_listen.as_deref()),
        ("the status page", options.page.http.as_deref()),
        ("the status page with TLS", options.page.https.as_deref()),
    ];
    let open = ports
        .into_iter()
        .filter_map(|(user, address)| Some(format!("{user} on {}", address?)));
    let servers = servers.iter().map(|PlannedServer { name, ports, .. }| {
        let tls = ports.tls.as_ref();
        let tls = tls.map_or_default(|(_, address)| format!(" and with TLS on {address}"));
        format!("{name} on {}{tls}", ports.address)
    });
    open.chain(servers).collect::<Vec<_>>().join(", ")
}

/// Returns the command that adds a member, without its arguments.
fn add_command(program: &str, shape: Shape) -> String {
    if shape == Shape::Group {
        format!("{program} add")
    } else {
        format!("{program} partitions add-host")
    }
}

fn announce(add: &str, status: &Status, options: &MemberOptions, ports: &str) {
    let id = status.node;
    tracing::info!(
        "node {id} of cluster {} serves {ports} (engine {}, data in {})",
        options.common.cluster,
        status.engine,
        options.data.display()
    );
    let joins = options.join || !options.is_listed();
    let is_member = status.membership.members().any(|member| member == id);
    if joins && !is_member && !options.uses_discovery() {
        tracing::info!(
            "node {id} waits to be added; run `{add} {id} HOST:PORT` with its address for members"
        );
    }
}
