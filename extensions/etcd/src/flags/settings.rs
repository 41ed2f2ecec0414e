//! [`Settings`]: the validated configuration of a member, derived from the flags.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use quorate::{NodeConfig, NodeId};
use quorate_etcd::{Announcement, Retention, ServerConfig, member_id};
use quorate_program::{Explanation, duration, size};

use super::Flags;
use super::limits::{COMMAND_BYTES_MAX, with_limits};
use super::operators::OperatorPortSettings;
use super::ports::{self, Port};
use super::recovery::RecoveryFlags;
use super::table::NO_DISCOVERY;
use super::tls::{ClientTlsSettings, PeerTlsSettings, TlsFlags};
use super::url::{address, has_same_addresses, has_same_ports, host, list};

/// Amount of log between snapshots: four times the default, because each snapshot writes all keys
/// and their history.
const SNAPSHOT_EVERY_BYTES: u64 = 256 << 20;
const SNAPSHOT_EVERY_ENTRIES: u64 = 400_000;
/// Time for which a first start waits for the DNS record of its own name, as in etcd.
const FIRST_RESOLUTION_TIMEOUT: Duration = Duration::from_secs(30);
/// The same time for a later start, which works without that record.
const LATER_RESOLUTION_TIMEOUT: Duration = Duration::from_secs(2);

/// The validated configuration of a member.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The name and URLs that the member publishes.
    pub announcement: Announcement,
    /// The data directory.
    pub data: PathBuf,
    /// The directory of the log and its snapshots.
    pub log: PathBuf,
    pub engine: EngineChoice,
    /// The ports for clients and for metrics.
    pub ports: Vec<Port>,
    pub tls: Option<ClientTlsSettings>,
    pub peer_ports: Vec<Port>,
    pub operator_port: Option<OperatorPortSettings>,
    /// Whether other sockets may listen on the same TCP ports.
    pub reuses_ports: bool,
    /// The file with the secret that all members share.
    pub peer_secret: Option<PathBuf>,
    /// Whether members without a secret are accepted too.
    pub is_peer_secret_optional: bool,
    /// The certificates for peer connections, if these use TLS.
    pub peer_tls: Option<PeerTlsSettings>,
    /// The initial cluster, or the fault in its flags. As in etcd, that fault prevents only the
    /// first start, because the flags may be stale later.
    pub initial: Result<InitialCluster, Explanation>,
    pub recovery: RecoveryFlags,
    pub node_config: NodeConfig,
    pub server: ServerConfig,
    /// The history that automatic compaction keeps. `None` disables automatic compaction.
    pub retention: Option<Retention>,
    /// Warnings about values that do not have their full effect, to be logged at startup.
    pub warnings: Vec<String>,
}

/// A member's identity and initial cluster according to the flags, which count only at the first
/// start.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitialCluster {
    pub cluster: String,
    pub id: NodeId,
    /// Whether the member joins an existing cluster instead of bootstrapping a new cluster.
    pub joins: bool,
    /// The members in `--initial-cluster`, including this member, with their addresses.
    pub members: Vec<(NodeId, String)>,
    /// This member's URLs in `--initial-cluster`. [`Settings::resolve_own_urls`] compares their
    /// hosts with those of the advertised URLs.
    own_urls: Vec<String>,
}

/// The engine that all members run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EngineChoice {
    Raft,
    MultiPaxos,
    Paxos,
}

impl FromStr for EngineChoice {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        Ok(match name.to_ascii_lowercase().as_str() {
            "raft" => Self::Raft,
            "multi-paxos" | "multipaxos" | "multi_paxos" => Self::MultiPaxos,
            "paxos" => Self::Paxos,
            _ => return Err(format!("--engine={name}: write raft, multi-paxos or paxos")),
        })
    }
}

impl Settings {
    /// Validates the flags and derives the settings.
    ///
    /// # Errors
    /// A message that names the flag and the remedy.
    pub fn from_flags(flags: &Flags) -> Result<Self, Explanation> {
        let name = flags.value("name").to_owned();
        let advertised = |flag, listen_flag| {
            let flag = if flags.given(flag).is_some() {
                flag
            } else {
                listen_flag
            };
            list(flag, flags.value(flag))
        };
        let ports = ports::for_clients(flags)?;
        let peer_ports = ports::for_peers(flags)?;
        let peer_urls = advertised("initial-advertise-peer-urls", "listen-peer-urls")?;
        let client_urls = advertised("advertise-client-urls", "listen-client-urls")?;
        let data = flags
            .given("data-dir")
            .map_or_else(|| format!("{name}.etcd").into(), PathBuf::from);
        let node_config = node_config(flags)?;
        let addresses = client_urls.iter().chain(ports.iter().map(|it| &it.address));
        let own_hosts = addresses.map(|url| host(url).to_owned()).collect();
        let mut warnings = Vec::new();
        Ok(Self {
            engine: flags.value("engine").parse()?,
            tls: TlsFlags {
                flags,
                data: &data,
                ports: &ports,
                advertised_urls: &client_urls,
                warnings: &mut warnings,
            }
            .client_tls()?,
            peer_tls: TlsFlags {
                flags,
                data: &data,
                ports: &peer_ports,
                advertised_urls: &peer_urls,
                warnings: &mut warnings,
            }
            .peer_tls()?,
            log: flags
                .given("wal-dir")
                .map_or_else(|| data.clone(), PathBuf::from)
                .join("log"),
            data,
            ports,
            peer_ports,
            operator_port: OperatorPortSettings::from_flags(flags)?,
            reuses_ports: flags.is_on("socket-reuse-port"),
            peer_secret: flags.given("peer-secret-file").map(PathBuf::from),
            is_peer_secret_optional: flags.is_on("peer-secret-optional"),
            initial: initial_cluster(flags, &name, &peer_urls),
            server: with_limits(server(flags, &node_config)?, flags, &mut warnings)?
                .own_hosts(own_hosts),
            recovery: RecoveryFlags::from_flags(flags)?,
            node_config,
            retention: retention(flags, &mut warnings)?,
            announcement: Announcement {
                name,
                peer_urls,
                client_urls,
                awaits_vote: false,
            },
            warnings,
        })
    }

    /// Accepts a name in `--initial-cluster` for an address in `--initial-advertise-peer-urls`, or
    /// the reverse, if both resolve to the same address. As in etcd, the member then has the URLs in
    /// `--initial-cluster`. Otherwise `initial` becomes an error.
    pub async fn resolve_own_urls(&mut self, is_first_start: bool) {
        let Ok(InitialCluster { own_urls, .. }) = &self.initial else {
            return;
        };
        let Announcement {
            name, peer_urls, ..
        } = &mut self.announcement;
        if member_id("", own_urls) == member_id("", peer_urls) {
            return;
        }
        let wait_max = if is_first_start {
            FIRST_RESOLUTION_TIMEOUT
        } else {
            LATER_RESOLUTION_TIMEOUT
        };
        let fault = mismatch(name, own_urls, peer_urls);
        match has_same_addresses(own_urls, peer_urls, wait_max).await {
            Ok(true) => peer_urls.clone_from(own_urls),
            Ok(false) => self.initial = Err(fault),
            Err(unresolved) => self.initial = Err(fault.with_context(unresolved)),
        }
    }

    /// Returns the settings of three members on this machine, with the ports of etcd's own example.
    ///
    /// # Errors
    /// A message that names the flag and the remedy.
    pub fn local(flags: &Flags) -> Result<Vec<Self>, Explanation> {
        let ports = [("n1", 2379), ("n2", 22_379), ("n3", 32_379)];
        let cluster = ports
            .map(|(name, port)| format!("{name}=http://127.0.0.1:{}", port + 1))
            .join(",");
        let data = flags.given("data-dir").unwrap_or("local.etcd");
        let member = |(name, port): (&str, u16)| {
            let client = format!("http://127.0.0.1:{port}");
            let peer = format!("http://127.0.0.1:{}", port + 1);
            let flags = flags.clone().with_value("name", name.to_owned());
            let flags = flags
                .with_value("initial-cluster", cluster.clone())
                .with_value("initial-cluster-state", "new".into());
            let flags = flags
                .with_value("listen-client-urls", client)
                .with_value("listen-peer-urls", peer);
            let flags = flags.with_value("advertise-client-urls", String::new());
            let flags = flags.with_value("initial-advertise-peer-urls", String::new());
            let wal = flags
                .given("wal-dir")
                .map_or_default(|wal| format!("{wal}/{name}"));
            let mut settings = Self::from_flags(
                &flags
                    .with_value("data-dir", format!("{data}/{name}"))
                    .with_value("wal-dir", wal),
            )?;
            // Only one member can listen on the operator port.
            if name != ports[0].0 {
                settings.operator_port = None;
            }
            // The members share the memory of one process.
            settings
                .server
                .quota_bytes
                .get_or_insert_with(|| ServerConfig::default_quota_bytes() / 3);
            Ok(settings)
        };
        ports.into_iter().map(member).collect()
    }
}

fn initial_cluster(
    flags: &Flags,
    name: &str,
    peer_urls: &[String],
) -> Result<InitialCluster, Explanation> {
    if let Some(flag) = &flags.discovery {
        return Err(format!("{flag} is not supported: {NO_DISCOVERY}").into());
    }
    let cluster = flags.value("initial-cluster-token").to_owned();
    let joins = match flags.value("initial-cluster-state") {
        "new" => false,
        "existing" => true,
        other => {
            return Err(format!("--initial-cluster-state={other}: write new or existing").into());
        }
    };
    // A member may be listed several times, once for each of its URLs.
    let mut members: Vec<(String, Vec<String>)> = Vec::new();
    for part in quorate_program::list::split(flags.value("initial-cluster")) {
        let Some((listed, url)) = part.split_once('=') else {
            return Err(
                Explanation::new(format!("--initial-cluster: {part:?} has no name"))
                    .with_remedy("write NAME=http://HOST:PORT"),
            );
        };
        let listed = listed.trim();
        let urls = list("initial-cluster", url)?;
        match members.iter_mut().find(|(known, _)| known == listed) {
            Some((_, known)) => known.extend(urls),
            None => members.push((listed.to_owned(), urls)),
        }
    }
    if members.is_empty() {
        members.push((name.to_owned(), peer_urls.to_vec()));
    }
    let id = |urls: &[String]| member_id(&cluster, urls);
    let (_, listed_urls) = members
        .iter()
        .find(|(listed, _)| listed == name)
        .ok_or_else(|| {
            Explanation::new("--initial-cluster does not list this member")
                .with_remedy(format!("add {name}={}", peer_urls.join(",")))
        })?;
    if !has_same_ports(listed_urls, peer_urls) {
        return Err(mismatch(name, listed_urls, peer_urls));
    }
    let own_id = id(listed_urls);
    let members: Vec<_> = members
        .iter()
        .map(|(_, urls)| (id(urls), address(&urls[0])))
        .collect();
    Ok(InitialCluster {
        id: own_id,
        joins,
        members,
        own_urls: listed_urls.clone(),
        cluster,
    })
}

fn mismatch(name: &str, listed_urls: &[String], peer_urls: &[String]) -> Explanation {
    let cause = format!(
        "--initial-cluster lists {name} at {}, but --initial-advertise-peer-urls says {}",
        listed_urls.join(","),
        peer_urls.join(",")
    );
    Explanation::new(cause).with_remedy("write the same URLs in both")
}

fn node_config(flags: &Flags) -> Result<NodeConfig, String> {
    let millis = |flag: &str| {
        let value = flags.value(flag);
        duration::milliseconds(value).map_err(|remedy| format!("--{flag}={value}: {remedy}"))
    };
    let heartbeat = millis("heartbeat-interval")?;
    let election = millis("election-timeout")?;
    let config = NodeConfig::default()
        .heartbeat(heartbeat)
        .election_timeout_min(election)
        .election_timeout_max(election.saturating_mul(2))
        .command_bytes_max(COMMAND_BYTES_MAX)
        .snapshot_every_bytes(SNAPSHOT_EVERY_BYTES)
        .snapshot_every_entries(SNAPSHOT_EVERY_ENTRIES)
        .manual_finalize(flags.is_on("manual-finalize"))
        // etcd's request timeout, which its clients expect.
        .request_timeout(Duration::from_secs(5).saturating_add(election.saturating_mul(2)));
    config
        .check()
        .map_err(|error| format!("--heartbeat-interval or --election-timeout: {error}"))?;
    with_placement(config, flags)
}

/// Adds the options of leader placement to `config`.
fn with_placement(mut config: NodeConfig, flags: &Flags) -> Result<NodeConfig, String> {
    let given = |flag: &str| Some(flags.value(flag).to_owned()).filter(|value| !value.is_empty());
    let priority = flags.value("leader-priority");
    let placement = flags.value("leader-placement");
    config.leader_priority = priority
        .parse()
        .map_err(|_| format!("--leader-priority={priority}: write a number from 0 to 255"))?;
    config.leader_placement = placement
        .parse()
        .map_err(|remedy| format!("--leader-placement={placement}: {remedy}"))?;
    config.preferred_zone = given("preferred-zone");
    if let Some(zone) = given("zone") {
        config = config.zone(zone);
    }
    config.check().map_err(|error| format!("--zone: {error}"))?;
    Ok(config)
}

/// Returns the server's options from the flags for tokens, passwords, the quota and the gateway.
fn server(flags: &Flags, node_config: &NodeConfig) -> Result<ServerConfig, String> {
    let (flag, lifetime) = token_lifetime(flags);
    let cost = flags.value("bcrypt-cost");
    let token_lifetime = duration::seconds(lifetime)
        .ok()
        .filter(|lifetime| lifetime.as_secs() > 0);
    let token_lifetime = token_lifetime.ok_or_else(|| {
        format!("--{flag}={lifetime}: write a number of seconds, or a time such as 1h30m")
    })?;
    let bcrypt_cost = cost
        .parse::<u32>()
        .ok()
        .filter(|cost| (4..=31).contains(cost));
    let config = ServerConfig::default()
        .election_timeout(node_config.election_timeout_min)
        .token_lifetime(token_lifetime)
        .insecure(flags.is_on("insecure"))
        .plaintext_passwords(flags.is_on("plaintext-passwords"))
        .quota_bytes(super::quota::parse(flags.value("quota-backend-bytes"))?)
        .bcrypt_cost(
            bcrypt_cost
                .ok_or_else(|| format!("--bcrypt-cost={cost}: write a number from 4 to 31"))?,
        );
    config
        .check()
        .map_err(|error| format!("--{flag}={lifetime}: {error}"))?;
    Ok(super::gateway::configure(flags, config))
}

/// Returns the setting that determines the TTL of tokens, and its value. As in etcd, the option
/// `ttl` of a JWT has priority.
fn token_lifetime(flags: &Flags) -> (&'static str, &str) {
    let options = flags
        .value("auth-token")
        .strip_prefix("jwt,")
        .unwrap_or_default();
    match options
        .split(',')
        .find_map(|option| option.strip_prefix("ttl="))
    {
        Some(lifetime) => ("auth-token=jwt,ttl", lifetime),
        None => ("auth-token-ttl", flags.value("auth-token-ttl")),
    }
}

/// Returns the history that automatic compaction keeps, or `None` if compaction is off.
fn retention(flags: &Flags, warnings: &mut Vec<String>) -> Result<Option<Retention>, String> {
    let mode = flags.value("auto-compaction-mode");
    let amount = flags.value("auto-compaction-retention");
    let invalid = |remedy: &str| format!("--auto-compaction-retention={amount}: {remedy}");
    let retention = match mode {
        "periodic" => Retention::Time(duration::hours(amount).map_err(|remedy| invalid(&remedy))?),
        // etcd takes the nanoseconds of a time as a number of revisions, and so never compacts.
        "revision" if size::count(amount).is_err() && duration::hours(amount).is_ok() => {
            warnings.push(invalid(
                "with --auto-compaction-mode=revision, a time compacts nothing; write a number of revisions",
            ));
            return Ok(None);
        }
        "revision" => Retention::Revisions(
            size::count(amount)
                .map_err(|_| invalid("write a number of revisions, such as 1000"))?,
        ),
        _ => {
            return Err(format!(
                "--auto-compaction-mode={mode}: write periodic or revision"
            ));
        }
    };
    let is_off = matches!(
        retention,
        Retention::Time(Duration::ZERO) | Retention::Revisions(0)
    );
    Ok(if is_off { None } else { Some(retention) })
}
