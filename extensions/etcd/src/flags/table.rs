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
    Some { default: &'static str, help: &'static str },
    /// The flag is ignored for this reason. Helm charts and unit files may keep setting it.
    None(&'static str),
    /// The flag belongs to this server and is ignored for this reason. Its value is still validated.
    Deprecated(&'static str),
    /// The flag is rejected, with this remedy.
    Refused(&'static str),
}

const fn used(name: &'static str, default: &'static str, help: &'static str) -> Entry {
    Entry { name, is_switch: false, effect: Effect::Some { default, help } }
}

const fn used_switch(name: &'static str, default: &'static str, help: &'static str) -> Entry {
    Entry { name, is_switch: true, effect: Effect::Some { default, help } }
}

const fn idle(name: &'static str, why: &'static str) -> Entry {
    Entry { name, is_switch: false, effect: Effect::None(why) }
}

const fn idle_switch(name: &'static str, why: &'static str) -> Entry {
    Entry { name, is_switch: true, effect: Effect::None(why) }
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

const NO_FILE: &str = "the state is in memory, and the log is rewritten as it grows";
const EVERY_PEER: &str =
    "every certificate that --peer-trusted-ca-file signed is admitted; give --peer-secret-file as well";
const ONE_PEER_CERTIFICATE: &str = "give --peer-cert-file a certificate that is valid for server and client";
const TLS_1_3: &str = "clients and members speak TLS 1.3";
const NO_DISCOVERY: &str = "list the members with --initial-cluster";
const ALWAYS: &str = "it is always so";
const STANDARD_ERROR: &str = "lines go to standard error";
const NO_TRACES: &str = "requests are not traced";
const NO_VERSION_2: &str = "there is no version 2 of the interface; use version 3";
const ONE_LOG: &str = "the log and its snapshots are in --data-dir";

pub(super) const TABLE: &[Entry] = &[
    used("name", "default", "the member's name"),
    used("data-dir", "", "the folder of its data; NAME.etcd unless given"),
    used("engine", "raft", "raft, multi-paxos or paxos; the same on all members"),
    used("listen-client-urls", "http://localhost:2379", "where it accepts clients"),
    used("advertise-client-urls", "", "where clients reach it; as --listen-client-urls unless given"),
    used("listen-peer-urls", "http://localhost:2380", "where it accepts the other members"),
    used("initial-advertise-peer-urls", "", "where the others reach it; as --listen-peer-urls unless given"),
    used("peer-secret-file", "", "a secret that all members have; no other machine can pose as one"),
    used(
        "peer-cert-file",
        "",
        "the certificate for other members, for the host of its URL; read again every 10 s",
    ),
    used("peer-key-file", "", "its private key"),
    used("peer-trusted-ca-file", "", "the authority that signs the certificates of all members"),
    used("initial-cluster", "", "all first members, as NAME=URL,NAME=URL; itself alone unless given"),
    used(
        "initial-cluster-state",
        "new",
        "new, or existing for a member that was added with `etcdctl member add`",
    ),
    used("initial-cluster-token", "etcd-cluster", "the cluster's name"),
    used("heartbeat-interval", "100", "milliseconds between a leader's messages"),
    used(
        "election-timeout",
        "1000",
        "milliseconds without one after which another member starts an election",
    ),
    used("auto-compaction-retention", "0", "how much history is kept, such as 30m; all of it with 0"),
    used(
        "auto-compaction-mode",
        "periodic",
        "whether that is a time (periodic) or a number of revisions (revision)",
    ),
    used("listen-metrics-urls", "", "further URLs for metrics and health alone"),
    used("cert-file", "", "the certificate for clients, in PEM; read again for each"),
    used("key-file", "", "its private key"),
    used("trusted-ca-file", "", "who signs the certificates that clients need; without it they need none"),
    used_switch(
        "client-cert-auth",
        "false",
        "whether clients need a certificate, which then names their user",
    ),
    used("auth-token-ttl", "86400", "seconds for which a user stays logged in"),
    used("bcrypt-cost", "10", "how hard passwords are to guess from their hashes, from 4 to 31"),
    deprecated_switch("busy-poll", "members do not busy-poll"),
    used("log-level", "info", "error, warn, info, debug or trace"),
    idle("snapshot-count", "a snapshot is taken after 256 MiB of log"),
    idle("max-snapshots", NO_FILE),
    idle("max-wals", NO_FILE),
    idle("quota-backend-bytes", "there is no quota; the state must fit into memory"),
    idle("backend-batch-interval", NO_FILE),
    idle("backend-batch-limit", NO_FILE),
    idle("backend-bbolt-freelist-type", NO_FILE),
    idle("bootstrap-defrag-threshold-megabytes", NO_FILE),
    idle_switch("txn-mode-write-with-shared-buffer", NO_FILE),
    idle_switch("stop-grpc-service-on-defrag", NO_FILE),
    idle("snapshot-catchup-entries", "16 MiB of log are kept behind a snapshot"),
    idle("max-learners", "there may be 1024 members, learners included"),
    idle("wait-cluster-ready-timeout", "clients are accepted once the cluster works"),
    idle("downgrade-check-time", "there are no downgrades"),
    idle("v2-deprecation", NO_VERSION_2),
    idle("raft-read-timeout", "members notice by themselves who is silent"),
    idle("raft-write-timeout", "members notice by themselves who is silent"),
    idle("max-concurrent-streams", "there is no limit"),
    idle("grpc-keepalive-min-time", "clients may ask as often as they like"),
    idle("grpc-keepalive-interval", "silent clients are asked after 30 seconds"),
    idle("grpc-keepalive-timeout", "silent clients have 30 seconds to answer"),
    idle("watch-progress-notify-interval", "it is 5 seconds, as Kubernetes wants it"),
    idle("warning-apply-duration", "nothing waits for one command"),
    idle("warning-unary-request-duration", "slow requests are not logged"),
    idle("compaction-batch-limit", "compaction goes along with later changes"),
    idle("compaction-sleep-interval", "compaction goes along with later changes"),
    idle("corrupt-check-time", "members whose data differs stop by themselves"),
    idle("compact-hash-check-time", "members whose data differs stop by themselves"),
    idle("feature-gates", "what it switches belongs to etcd's own storage"),
    idle("logger", ALWAYS),
    idle("log-format", "lines are for people"),
    idle("log-outputs", STANDARD_ERROR),
    idle("log-rotation-config-json", STANDARD_ERROR),
    idle_switch("enable-log-rotation", STANDARD_ERROR),
    idle_switch("disable-log-sampling", "no line is left out"),
    idle("metrics", "there is one set of metrics"),
    idle_switch("enable-distributed-tracing", NO_TRACES),
    idle("distributed-tracing-address", NO_TRACES),
    idle("distributed-tracing-service-name", NO_TRACES),
    idle("distributed-tracing-instance-id", NO_TRACES),
    idle("distributed-tracing-sampling-rate", NO_TRACES),
    idle("auth-token", "members sign tokens with a key that they share"),
    idle("cors", "there is no JSON interface"),
    idle("host-whitelist", "there is no JSON interface"),
    idle_switch("socket-reuse-address", ALWAYS),
    idle_switch("pre-vote", ALWAYS),
    idle_switch("strict-reconfig-check", ALWAYS),
    idle_switch("initial-election-tick-advance", "elections begin at once"),
    idle_switch("initial-corrupt-check", "each record is checked when it is read"),
    idle_switch("compact-hash-check-enabled", "members whose data differs stop by themselves"),
    idle_switch("enable-lease-checkpoint", "leases keep their time when another member leads"),
    idle_switch("enable-lease-checkpoint-persist", "leases keep their time when another member leads"),
    idle_switch("memory-mlock", "the system decides what it keeps in memory"),
    idle_switch("enable-pprof", "the program is not written in Go"),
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
    refused("peer-crl-file", EVERY_PEER),
    refused("peer-cert-allowed-cn", EVERY_PEER),
    refused("peer-cert-allowed-hostname", EVERY_PEER),
    refused("peer-client-cert-file", ONE_PEER_CERTIFICATE),
    refused("peer-client-key-file", ONE_PEER_CERTIFICATE),
    idle_switch("peer-skip-client-san-verification", ALWAYS),
    idle("client-cert-file", "the server is no client of its own"),
    idle("client-key-file", "the server is no client of its own"),
    idle("self-signed-cert-validity", "it makes no certificates"),
    idle("cipher-suites", TLS_1_3),
    idle("tls-min-version", TLS_1_3),
    idle("tls-max-version", TLS_1_3),
    idle_switch("peer-client-cert-auth", "with https:// it is always so"),
    refused_switch("auto-tls", "make a certificate, and give --cert-file and --key-file"),
    refused_switch(
        "peer-auto-tls",
        "make certificates, and give --peer-cert-file, --peer-key-file and --peer-trusted-ca-file",
    ),
    refused_switch("socket-reuse-port", "two members can't share a port"),
    refused_switch("enable-v2", NO_VERSION_2),
    refused("enable-v2v3", NO_VERSION_2),
    refused_switch("enable-grpc-gateway", "there is no JSON interface; use gRPC"),
    refused_switch("unsafe-no-fsync", "what is acknowledged is on the disk"),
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
  quorate-etcd restore FILE --name n1 ... begins a new cluster with a snapshot of this server or of etcd

Flags are etcd's, also as variables such as ETCD_NAME:

"
    .to_owned();
    for entry in TABLE {
        if let Effect::Some { default, help } = entry.effect {
            let default = if default.is_empty() { String::new() } else { format!(" [{default}]") };
            let _ = writeln!(text, "  --{:<29} {help}{default}", entry.name);
        }
    }
    text.push_str("\nOther flags of etcd's have no effect here, or are refused with what to do instead.\n");
    text
}
