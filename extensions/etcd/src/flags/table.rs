//! [`TABLE`]: every flag of etcd, and its effect in this server.

use std::fmt::Write;

/// The definition of a flag.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) name: &'static str,
    /// Whether the flag is boolean, and so needs no value.
    pub(super) is_switch: bool,
    pub(super) effect: Effect,
}

/// The effect of a flag in this server.
#[derive(Clone, Copy, Debug)]
pub(super) enum Effect {
    /// The flag is supported.
    Supported { default: &'static str, help: &'static str },
    /// The flag is ignored for this reason. Helm charts and unit files may keep setting it.
    Ignored(&'static str),
    /// The flag belongs to this server and is ignored for this reason. Its value is still validated.
    Deprecated(&'static str),
    /// The flag is rejected, with this remedy.
    Refused(&'static str),
}

const fn supported(name: &'static str, default: &'static str, help: &'static str) -> Entry {
    Entry { name, is_switch: false, effect: Effect::Supported { default, help } }
}

const fn supported_switch(name: &'static str, default: &'static str, help: &'static str) -> Entry {
    Entry { name, is_switch: true, effect: Effect::Supported { default, help } }
}

const fn ignored(name: &'static str, why: &'static str) -> Entry {
    Entry { name, is_switch: false, effect: Effect::Ignored(why) }
}

const fn ignored_switch(name: &'static str, why: &'static str) -> Entry {
    Entry { name, is_switch: true, effect: Effect::Ignored(why) }
}

const fn deprecated_switch(name: &'static str, why: &'static str) -> Entry {
    Entry { name, is_switch: true, effect: Effect::Deprecated(why) }
}

const fn refused(name: &'static str, remedy: &'static str) -> Entry {
    Entry { name, is_switch: false, effect: Effect::Refused(remedy) }
}

const fn refused_switch(name: &'static str, remedy: &'static str) -> Entry {
    Entry { name, is_switch: true, effect: Effect::Refused(remedy) }
}

const NO_DATABASE_FILE: &str = "the state is in memory, and the log is rewritten as it grows";
const NO_PEER_FILTER: &str =
    "every certificate that --peer-trusted-ca-file signed is admitted; give --peer-secret-file as well";
const ONE_PEER_CERTIFICATE: &str = "give --peer-cert-file a certificate that is valid for server and client";
const TLS_1_3: &str = "clients and members use TLS 1.3";
const NO_DISCOVERY: &str = "list the members with --initial-cluster";
const ALWAYS_ENABLED: &str = "this is always enabled";
const STANDARD_ERROR: &str = "lines go to standard error";
const NO_TRACES: &str = "requests are not traced";
const NO_VERSION_2: &str = "there is no version 2 of the interface; use version 3";
const ONE_LOG: &str = "the log and its snapshots are in --data-dir";

pub(super) const TABLE: &[Entry] = &[
    supported("name", "default", "the member's name"),
    supported("data-dir", "", "the data directory; NAME.etcd unless given"),
    supported("engine", "raft", "raft, multi-paxos or paxos; the same on all members"),
    supported("listen-client-urls", "http://localhost:2379", "the URLs to listen on for clients"),
    supported(
        "advertise-client-urls",
        "",
        "the URLs that clients connect to; as --listen-client-urls unless given",
    ),
    supported("listen-peer-urls", "http://localhost:2380", "the URL to listen on for other members"),
    supported(
        "initial-advertise-peer-urls",
        "",
        "the URLs that other members connect to; as --listen-peer-urls unless given",
    ),
    supported("peer-secret-file", "", "a file with a secret by which members authenticate each other"),
    supported(
        "peer-cert-file",
        "",
        "the certificate for other members, for the host of its URL; read again every 10 s",
    ),
    supported("peer-key-file", "", "the private key of that certificate"),
    supported("peer-trusted-ca-file", "", "the authority that signs the certificates of all members"),
    supported(
        "initial-cluster",
        "",
        "the initial members, as NAME=URL,NAME=URL; only this member unless given",
    ),
    supported(
        "initial-cluster-state",
        "new",
        "new, or existing for a member that was added with `etcdctl member add`",
    ),
    supported("initial-cluster-token", "etcd-cluster", "the cluster's name"),
    supported("heartbeat-interval", "100", "milliseconds between a leader's heartbeats"),
    supported(
        "election-timeout",
        "1000",
        "milliseconds without a heartbeat after which another member starts an election",
    ),
    supported("zone", "", "this member's zone, for --preferred-zone"),
    supported("preferred-zone", "", "the zone that should have the leader; the same on all members"),
    supported("leader-priority", "0", "0 to 255; leadership moves to the member with the highest priority"),
    supported(
        "leader-placement",
        "rank",
        "rank, or latency to move leadership also to where writes are quickest; the same on all members",
    ),
    supported("auto-compaction-retention", "0", "how much history is kept, such as 30m; all of it with 0"),
    supported(
        "auto-compaction-mode",
        "periodic",
        "whether the retention is a time (periodic) or a number of revisions (revision)",
    ),
    supported("listen-metrics-urls", "", "further URLs for metrics and health alone"),
    supported("cert-file", "", "the certificate for clients, in PEM; read again for each connection"),
    supported("key-file", "", "the private key of that certificate"),
    supported(
        "trusted-ca-file",
        "",
        "the authority that signs client certificates; without it, clients need no certificate",
    ),
    supported_switch(
        "client-cert-auth",
        "false",
        "whether clients need a certificate, which then names their user",
    ),
    supported("auth-token-ttl", "86400", "seconds for which a user stays logged in"),
    supported("bcrypt-cost", "10", "the bcrypt cost of password hashes, from 4 to 31"),
    deprecated_switch("busy-poll", "members do not busy-poll"),
    supported("log-level", "info", "error, warn, info, debug or trace"),
    supported("log-format", "text", "text or json"),
    ignored("snapshot-count", "a snapshot is taken after 256 MiB of log"),
    ignored("max-snapshots", NO_DATABASE_FILE),
    ignored("max-wals", NO_DATABASE_FILE),
    ignored("quota-backend-bytes", "there is no quota; the state must fit into memory"),
    ignored("backend-batch-interval", NO_DATABASE_FILE),
    ignored("backend-batch-limit", NO_DATABASE_FILE),
    ignored("backend-bbolt-freelist-type", NO_DATABASE_FILE),
    ignored("bootstrap-defrag-threshold-megabytes", NO_DATABASE_FILE),
    ignored_switch("txn-mode-write-with-shared-buffer", NO_DATABASE_FILE),
    ignored_switch("stop-grpc-service-on-defrag", NO_DATABASE_FILE),
    ignored("snapshot-catchup-entries", "16 MiB of log are kept behind a snapshot"),
    ignored("max-learners", "there may be 1024 members, learners included"),
    ignored("wait-cluster-ready-timeout", "clients are accepted once the cluster works"),
    ignored("downgrade-check-time", "there are no downgrades"),
    ignored("v2-deprecation", NO_VERSION_2),
    ignored("raft-read-timeout", "members detect unresponsive peers automatically"),
    ignored("raft-write-timeout", "members detect unresponsive peers automatically"),
    ignored("max-concurrent-streams", "there is no limit"),
    ignored("grpc-keepalive-min-time", "clients may ping at any rate"),
    ignored("grpc-keepalive-interval", "idle connections are pinged after 30 seconds"),
    ignored("grpc-keepalive-timeout", "a ping times out after 30 seconds"),
    ignored("watch-progress-notify-interval", "the interval is 5 seconds, as Kubernetes expects"),
    ignored("warning-apply-duration", "slow commands are not logged"),
    ignored("warning-unary-request-duration", "slow requests are not logged"),
    ignored("compaction-batch-limit", "later writes free compacted history incrementally"),
    ignored("compaction-sleep-interval", "later writes free compacted history incrementally"),
    ignored("corrupt-check-time", "members whose data differs stop by themselves"),
    ignored("compact-hash-check-time", "members whose data differs stop by themselves"),
    ignored("feature-gates", "the feature gates concern etcd's own storage"),
    ignored("logger", ALWAYS_ENABLED),
    ignored("log-outputs", STANDARD_ERROR),
    ignored("log-rotation-config-json", STANDARD_ERROR),
    ignored_switch("enable-log-rotation", STANDARD_ERROR),
    ignored_switch("disable-log-sampling", "no line is left out"),
    ignored("metrics", "there is one set of metrics"),
    ignored_switch("enable-distributed-tracing", NO_TRACES),
    ignored("distributed-tracing-address", NO_TRACES),
    ignored("distributed-tracing-service-name", NO_TRACES),
    ignored("distributed-tracing-instance-id", NO_TRACES),
    ignored("distributed-tracing-sampling-rate", NO_TRACES),
    ignored("auth-token", "members sign tokens with a key that they share"),
    ignored("cors", "there is no JSON interface"),
    ignored("host-whitelist", "there is no JSON interface"),
    ignored_switch("socket-reuse-address", ALWAYS_ENABLED),
    ignored_switch("pre-vote", ALWAYS_ENABLED),
    ignored_switch("strict-reconfig-check", ALWAYS_ENABLED),
    ignored_switch("initial-election-tick-advance", "elections begin at once"),
    ignored_switch("initial-corrupt-check", "each record is checked when it is read"),
    ignored_switch("compact-hash-check-enabled", "members whose data differs stop by themselves"),
    ignored_switch("enable-lease-checkpoint", "leases keep their time when another member leads"),
    ignored_switch("enable-lease-checkpoint-persist", "leases keep their time when another member leads"),
    ignored_switch("memory-mlock", "the system decides what it keeps in memory"),
    ignored_switch("enable-pprof", "the program is not written in Go"),
    refused("config-file", "give its settings as flags, or as variables such as ETCD_NAME"),
    refused("wal-dir", ONE_LOG),
    refused("listen-client-http-urls", "HTTP and gRPC share --listen-client-urls"),
    refused("max-txn-ops", "a transaction has 128 operations at most; leave it out"),
    refused("max-request-bytes", "a request has 1.5 MiB at most; leave it out"),
    refused("discovery", NO_DISCOVERY),
    refused("discovery-srv", NO_DISCOVERY),
    refused("discovery-srv-name", NO_DISCOVERY),
    refused("discovery-endpoints", NO_DISCOVERY),
    refused("discovery-token", NO_DISCOVERY),
    refused("discovery-proxy", NO_DISCOVERY),
    refused("discovery-fallback", NO_DISCOVERY),
    refused(
        "client-crl-file",
        "revoked certificates are not looked up; sign new ones with another authority",
    ),
    refused("client-cert-allowed-hostname", "every certificate that --trusted-ca-file signed is admitted"),
    refused("peer-crl-file", NO_PEER_FILTER),
    refused("peer-cert-allowed-cn", NO_PEER_FILTER),
    refused("peer-cert-allowed-hostname", NO_PEER_FILTER),
    refused("peer-client-cert-file", ONE_PEER_CERTIFICATE),
    refused("peer-client-key-file", ONE_PEER_CERTIFICATE),
    ignored_switch("peer-skip-client-san-verification", ALWAYS_ENABLED),
    ignored("client-cert-file", "the server opens no client connections to itself"),
    ignored("client-key-file", "the server opens no client connections to itself"),
    ignored("self-signed-cert-validity", "the server generates no certificates"),
    ignored("cipher-suites", TLS_1_3),
    ignored("tls-min-version", TLS_1_3),
    ignored("tls-max-version", TLS_1_3),
    ignored_switch("peer-client-cert-auth", "with https:// this is always enabled"),
    refused_switch("auto-tls", "make a certificate, and give --cert-file and --key-file"),
    refused_switch(
        "peer-auto-tls",
        "make certificates, and give --peer-cert-file, --peer-key-file and --peer-trusted-ca-file",
    ),
    refused_switch("socket-reuse-port", "two members can't share a port"),
    refused_switch("enable-v2", NO_VERSION_2),
    refused("enable-v2v3", NO_VERSION_2),
    refused_switch("enable-grpc-gateway", "there is no JSON interface; use gRPC"),
    refused_switch("unsafe-no-fsync", "every acknowledged write is synced to disk"),
    refused_switch("force-new-cluster", "see docs/recovery.md for what to do when a majority is lost"),
];

/// Looks up a flag by name, with or without the prefix `experimental-`.
pub(super) fn find(name: &str) -> Option<&'static Entry> {
    let name = name.strip_prefix("experimental-").unwrap_or(name);
    TABLE.iter().find(|entry| entry.name == name)
}

pub(super) fn help() -> String {
    let mut text = "\
A replicated store that etcd's clients work with.

  quorate-etcd local                      three members on this machine
  quorate-etcd --name n1 ...              one member of a cluster
  quorate-etcd restore FILE --name n1 ... bootstraps a new cluster from a snapshot of this server or of etcd

Flags are etcd's, also as variables such as ETCD_NAME:

"
    .to_owned();
    for entry in TABLE {
        if let Effect::Supported { default, help } = entry.effect {
            let default = if default.is_empty() { String::new() } else { format!(" [{default}]") };
            let _ = writeln!(text, "  --{:<29} {help}{default}", entry.name);
        }
    }
    text.push_str("\nOther flags of etcd's have no effect here, or are refused with what to do instead.\n");
    text
}
