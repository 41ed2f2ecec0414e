//! [`Settings`]: the validated configuration of a member, derived from the flags.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use program::{duration, size};
use quorate::{NodeConfig, NodeId};
use quorate_etcd::{Announcement, PortServices, Retention, ServerConfig, member_id};

use super::Flags;
use super::url::{address, is_encrypted, list};

/// Interval at which the members compare state digests. The store updates its digest incrementally, so a comparison costs 1 entry per member.
const COMPARED_EVERY_ENTRIES: u64 = 10_000;
/// Amount of log between snapshots: 4 times the default, because each snapshot writes all keys and their history.
const SNAPSHOT_EVERY_BYTES: u64 = 256 << 20;
const SNAPSHOT_EVERY_ENTRIES: u64 = 400_000;

/// The validated configuration of a member.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The name and URLs that the member publishes.
    pub announcement: Announcement,
    pub data: PathBuf,
    pub engine: EngineChoice,
    pub ports: Vec<Port>,
    pub tls: Option<TlsFiles>,
    /// The listen address for peers.
    pub peer_address: String,
    /// The file with the secret that all members share.
    pub peer_secret: Option<PathBuf>,
    /// The certificates for peer connections, if these use TLS.
    pub peer_tls: Option<PeerTlsFiles>,
    pub origin: Origin,
    pub node_config: NodeConfig,
    pub server: ServerConfig,
    pub retention: Option<Retention>,
}

/// A port for clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Port {
    pub address: String,
    pub is_encrypted: bool,
    pub services: PortServices,
}

/// The TLS files of the client ports.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TlsFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The authority that signs client certificates, if these are required.
    pub authority: Option<PathBuf>,
    /// Whether the common name of a client certificate identifies a user.
    pub names_users: bool,
}

/// The TLS files of the peer port.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PeerTlsFiles {
    pub certificate: PathBuf,
    pub key: PathBuf,
    /// The authority that signs the certificates of all members.
    pub authority: PathBuf,
}

/// A member's identity and initial cluster. Taken from the flags at the first start, and from `origin.json` at later starts.
#[derive(Clone, PartialEq, Eq, Debug, serde::Serialize, serde::Deserialize)]
pub struct Origin {
    pub cluster: String,
    pub id: NodeId,
    /// Whether the member joins an existing cluster instead of bootstrapping a new cluster.
    pub joins: bool,
    /// The members in `--initial-cluster`, including this member, with their addresses.
    pub members: Vec<(NodeId, String)>,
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
    pub fn from_flags(flags: &Flags) -> Result<Self, String> {
        let name = flags.value("name").to_owned();
        let client_listeners = list("listen-client-urls", flags.value("listen-client-urls"))?;
        let peer_listeners = list("listen-peer-urls", flags.value("listen-peer-urls"))?;
        let [peer_listener] = &peer_listeners[..] else {
            return Err("--listen-peer-urls: give one URL; http://0.0.0.0:2380 listens everywhere".to_owned());
        };
        let given = |flag| flags.given(flag);
        let flag = "initial-advertise-peer-urls";
        let peer_urls = given(flag).map_or_else(|| Ok(peer_listeners.clone()), |urls| list(flag, urls))?;
        let flag = "advertise-client-urls";
        let client_urls =
            given(flag).map_or_else(|| Ok(client_listeners.clone()), |urls| list(flag, urls))?;
        let flag = "listen-metrics-urls";
        let metrics_urls = given(flag).map_or_else(|| Ok(Vec::new()), |urls| list(flag, urls))?;
        let port = |url: &String, services| Port {
            address: address(url).to_owned(),
            is_encrypted: is_encrypted(url),
            services,
        };
        let ports = client_listeners.iter().map(|url| port(url, PortServices::Everything));
        let ports: Vec<_> =
            ports.chain(metrics_urls.iter().map(|url| port(url, PortServices::Metrics))).collect();
        let data = flags.given("data-dir").map_or_else(|| format!("{name}.etcd").into(), PathBuf::from);
        let node_config = node_config(flags)?;
        Ok(Self {
            data,
            engine: flags.value("engine").parse()?,
            tls: tls(flags, ports.iter().any(|port| port.is_encrypted))?,
            ports,
            peer_address: address(peer_listener).to_owned(),
            peer_secret: given("peer-secret-file").map(PathBuf::from),
            peer_tls: peer_tls(flags, is_encrypted(peer_listener))?,
            origin: origin(flags, &name, &peer_urls)?,
            server: server(flags, &node_config)?,
            node_config,
            retention: retention(flags)?,
            announcement: Announcement { name, peer_urls, client_urls, awaits_vote: false },
        })
    }

    /// Returns the settings of 3 members on this machine, with the ports of etcd's own example.
    ///
    /// # Errors
    /// A message that names the flag and the remedy.
    pub fn local(flags: &Flags) -> Result<Vec<Self>, String> {
        let ports = [("n1", 2379), ("n2", 22_379), ("n3", 32_379)];
        let cluster = ports.map(|(name, port)| format!("{name}=http://127.0.0.1:{}", port + 1)).join(",");
        let data = PathBuf::from(flags.given("data-dir").unwrap_or("local.etcd"));
        let member = |(name, port): (&str, u16)| {
            let (client, peer) =
                (format!("http://127.0.0.1:{port}"), format!("http://127.0.0.1:{}", port + 1));
            let flags = flags.clone().with_value("name", name.to_owned());
            let flags = flags
                .with_value("initial-cluster", cluster.clone())
                .with_value("initial-cluster-state", "new".into());
            let flags = flags.with_value("listen-client-urls", client).with_value("listen-peer-urls", peer);
            let flags = flags.with_value("advertise-client-urls", String::new());
            let flags = flags.with_value("initial-advertise-peer-urls", String::new());
            Self::from_flags(&flags).map(|settings| Self { data: data.join(name), ..settings })
        };
        ports.into_iter().map(member).collect()
    }
}

fn origin(flags: &Flags, name: &str, peer_urls: &[String]) -> Result<Origin, String> {
    let cluster = flags.value("initial-cluster-token").to_owned();
    let joins = match flags.value("initial-cluster-state") {
        "new" => false,
        "existing" => true,
        other => return Err(format!("--initial-cluster-state={other}: write new or existing")),
    };
    // A member may be listed several times, once for each of its URLs.
    let mut members: Vec<(String, Vec<String>)> = Vec::new();
    for part in program::list::split(flags.value("initial-cluster")) {
        let Some((listed, url)) = part.split_once('=') else {
            return Err(format!("--initial-cluster: {part:?} has no name; write NAME=http://HOST:PORT"));
        };
        let (listed, urls) = (listed.trim(), list("initial-cluster", url)?);
        match members.iter_mut().find(|(known, _)| known == listed) {
            Some((_, known)) => known.extend(urls),
            None => members.push((listed.to_owned(), urls)),
        }
    }
    if members.is_empty() {
        members.push((name.to_owned(), peer_urls.to_vec()));
    }
    let id = |urls: &[String]| member_id(&cluster, urls);
    let (_, listed_urls) = members.iter().find(|(listed, _)| listed == name).ok_or_else(|| {
        format!("--initial-cluster does not list this member; add {name}={}", peer_urls.join(","))
    })?;
    if id(listed_urls) != id(peer_urls) {
        return Err(format!(
            "--initial-cluster lists {name} at {}, but --initial-advertise-peer-urls says {}; write the same URLs in both",
            listed_urls.join(","),
            peer_urls.join(",")
        ));
    }
    let own_id = id(listed_urls);
    let members: Vec<_> = members.iter().map(|(_, urls)| (id(urls), address(&urls[0]).to_owned())).collect();
    Ok(Origin { id: own_id, joins, members, cluster })
}

fn node_config(flags: &Flags) -> Result<NodeConfig, String> {
    let millis = |flag: &str| {
        let value = flags.value(flag);
        duration::milliseconds(value).map_err(|remedy| format!("--{flag}={value}: {remedy}"))
    };
    let (heartbeat, election) = (millis("heartbeat-interval")?, millis("election-timeout")?);
    let config = NodeConfig::default()
        .heartbeat(heartbeat)
        .election_timeout_min(election)
        .election_timeout_max(election.saturating_mul(2))
        .compare_every_entries(COMPARED_EVERY_ENTRIES)
        .snapshot_every_bytes(SNAPSHOT_EVERY_BYTES)
        .snapshot_every_entries(SNAPSHOT_EVERY_ENTRIES)
        // etcd's request timeout, which its clients expect.
        .request_deadline(Duration::from_secs(5).saturating_add(election.saturating_mul(2)));
    config.check().map_err(|error| format!("--heartbeat-interval or --election-timeout: {error}"))?;
    with_placement(config, flags)
}

/// Adds the options of leader placement to `config`.
fn with_placement(mut config: NodeConfig, flags: &Flags) -> Result<NodeConfig, String> {
    let given = |flag: &str| Some(flags.value(flag).to_owned()).filter(|value| !value.is_empty());
    let (priority, placement) = (flags.value("leader-priority"), flags.value("leader-placement"));
    config.leader_priority = priority
        .parse()
        .map_err(|_| format!("--leader-priority={priority}: write a number from 0 to 255"))?;
    config.leader_placement =
        placement.parse().map_err(|remedy| format!("--leader-placement={placement}: {remedy}"))?;
    config.preferred_zone = given("preferred-zone");
    if let Some(zone) = given("zone") {
        config = config.zone(zone);
    }
    config.check().map_err(|error| format!("--zone: {error}"))?;
    Ok(config)
}

fn server(flags: &Flags, node_config: &NodeConfig) -> Result<ServerConfig, String> {
    let (lifetime, cost) = (flags.value("auth-token-ttl"), flags.value("bcrypt-cost"));
    let token_lifetime = duration::seconds(lifetime).ok().filter(|lifetime| lifetime.as_secs() > 0);
    let token_lifetime = token_lifetime.ok_or_else(|| {
        format!("--auth-token-ttl={lifetime}: write a number of seconds, or a time such as 1h30m")
    })?;
    let bcrypt_cost = cost.parse::<u32>().ok().filter(|cost| (4..=31).contains(cost));
    let config = ServerConfig::default()
        .election_timeout(node_config.election_timeout_min)
        .token_lifetime(token_lifetime)
        .bcrypt_cost(
            bcrypt_cost.ok_or_else(|| format!("--bcrypt-cost={cost}: write a number from 4 to 31"))?,
        );
    config.check().map_err(|error| format!("--auth-token-ttl={lifetime}: {error}"))?;
    Ok(config)
}

fn retention(flags: &Flags) -> Result<Option<Retention>, String> {
    let (mode, amount) = (flags.value("auto-compaction-mode"), flags.value("auto-compaction-retention"));
    let invalid = |remedy: &str| format!("--auto-compaction-retention={amount}: {remedy}");
    let retention = match mode {
        "periodic" => Retention::Time(duration::hours(amount).map_err(|remedy| invalid(&remedy))?),
        "revision" => Retention::Revisions(
            size::count(amount).map_err(|_| invalid("write a number of revisions, such as 1000"))?,
        ),
        _ => return Err(format!("--auto-compaction-mode={mode}: write periodic or revision")),
    };
    let is_off = matches!(retention, Retention::Time(Duration::ZERO) | Retention::Revisions(0));
    Ok(Some(retention).filter(|_| !is_off))
}

fn tls(flags: &Flags, is_needed: bool) -> Result<Option<TlsFiles>, String> {
    let file = |flag| flags.given(flag).map(PathBuf::from);
    let (certificate, key) = match (file("cert-file"), file("key-file"), is_needed) {
        (Some(certificate), Some(key), true) => (certificate, key),
        (None, None, false) => return Ok(None),
        (_, _, true) => return Err("an https:// URL needs --cert-file and --key-file".to_owned()),
        (_, _, false) => {
            return Err(
                "--cert-file or --key-file is given; write https:// in --listen-client-urls".to_owned()
            );
        }
    };
    let authority = file("trusted-ca-file");
    if authority.is_none() && flags.is_on("client-cert-auth") {
        return Err(
            "--client-cert-auth needs --trusted-ca-file, which signs the clients' certificates".to_owned()
        );
    }
    Ok(Some(TlsFiles { certificate, key, authority, names_users: flags.is_on("client-cert-auth") }))
}

fn peer_tls(flags: &Flags, is_needed: bool) -> Result<Option<PeerTlsFiles>, String> {
    let files = ["peer-cert-file", "peer-key-file", "peer-trusted-ca-file"];
    match (files.map(|flag| flags.given(flag).map(PathBuf::from)), is_needed) {
        ([Some(certificate), Some(key), Some(authority)], true) => {
            Ok(Some(PeerTlsFiles { certificate, key, authority }))
        }
        ([None, None, None], false) => Ok(None),
        (_, true) => Err(format!("an https:// URL in --listen-peer-urls needs --{}", files.join(", --"))),
        (_, false) => {
            Err("a certificate for members is given; write https:// in --listen-peer-urls".to_owned())
        }
    }
}
