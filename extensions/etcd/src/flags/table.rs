//! [`TABLE`]: every flag of etcd, and its effect in this server.

use clap::{Arg, ArgAction, Command};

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
    Supported {
        default: &'static str,
        help: &'static str,
    },
    /// The flag is ignored for this reason. Helm charts and unit files may keep setting it.
    Ignored(&'static str),
    /// The flag is rejected, with this remedy.
    Refused(&'static str),
    /// The flag selects etcd's discovery service. It is rejected only at the first start, because
    /// etcd ignores it later.
    Discovery,
}

const fn supported(name: &'static str, default: &'static str, help: &'static str) -> Entry {
    Entry {
        name,
        is_switch: false,
        effect: Effect::Supported { default, help },
    }
}

const fn supported_switch(name: &'static str, default: &'static str, help: &'static str) -> Entry {
    Entry {
        name,
        is_switch: true,
        effect: Effect::Supported { default, help },
    }
}

const fn ignored(name: &'static str, why: &'static str) -> Entry {
    Entry {
        name,
        is_switch: false,
        effect: Effect::Ignored(why),
    }
}

const fn ignored_switch(name: &'static str, why: &'static str) -> Entry {
    Entry {
        name,
        is_switch: true,
        effect: Effect::Ignored(why),
    }
}

const fn refused(name: &'static str, remedy: &'static str) -> Entry {
    Entry {
        name,
        is_switch: false,
        effect: Effect::Refused(remedy),
    }
}

const fn discovery(name: &'static str) -> Entry {
    Entry {
        name,
        is_switch: false,
        effect: Effect::Discovery,
    }
}

const NO_DATABASE_FILE: &str = "the state is in memory, and the log is rewritten as it grows";
pub(super) const NO_DISCOVERY: &str = "list the members with --initial-cluster";
const ALWAYS_ENABLED: &str = "this is always enabled";
const STANDARD_ERROR: &str = "lines go to standard error";
const NO_TRACES: &str = "requests are not traced";
const NO_VERSION_2: &str = "there is no version 2 of the interface; use version 3";

pub(super) const TABLE: &[Entry] = &[
    supported("name", "default", "the member's name"),
    supported("data-dir", "", "the data directory; NAME.etcd unless given"),
    supported(
        "wal-dir",
        "",
        "the directory for the log and its snapshots; --data-dir unless given",
    ),
    supported(
        "config-file",
        "",
        "a YAML file that replaces all other flags and variables",
    ),
    supported(
        "engine",
        "raft",
        "raft, multi-paxos or paxos; the same on all members",
    ),
    supported(
        "listen-client-urls",
        "http://localhost:2379",
        "the URLs to listen on for clients",
    ),
    supported(
        "listen-client-http-urls",
        "",
        "the URLs to listen on for plain HTTP; --listen-client-urls then serve only gRPC",
    ),
    supported(
        "advertise-client-urls",
        "",
        "the URLs that clients connect to; as --listen-client-urls unless given",
    ),
    supported(
        "listen-peer-urls",
        "http://localhost:2380",
        "the URLs to listen on for other members",
    ),
    supported(
        "initial-advertise-peer-urls",
        "",
        "the URLs that other members connect to; as --listen-peer-urls unless given",
    ),
    supported(
        "listen-operator-address",
        "",
        "HOST:PORT to listen on for `quorate archive`",
    ),
    supported(
        "operator-secret-file",
        "",
        "a file with the secret for that port, which gives access to all data",
    ),
    supported_switch(
        "refuse-old-clients",
        "false",
        "whether that port refuses `quorate` 0.1.3, whose secret encrypts nothing; a newer cluster always does",
    ),
    supported_switch(
        "insecure",
        "false",
        "whether to serve other machines also on ports without a credential; anybody who reaches them can change all data",
    ),
    supported_switch(
        "plaintext-passwords",
        "false",
        "whether other machines may authenticate without TLS, as through a proxy that terminates TLS",
    ),
    supported(
        "peer-secret-file",
        "",
        "a file with a secret that authenticates the members and encrypts their traffic",
    ),
    supported_switch(
        "peer-secret-optional",
        "false",
        "whether to connect to members without a secret too, while a running cluster gains its first secret",
    ),
    supported(
        "peer-cert-file",
        "",
        "the certificate for other members, for the host of its URL; read again every 10 s",
    ),
    supported("peer-key-file", "", "the private key of that certificate"),
    supported(
        "peer-trusted-ca-file",
        "",
        "the authority that signs the certificates of all members",
    ),
    supported_switch(
        "peer-client-cert-auth",
        "false",
        "whether --peer-trusted-ca-file is required; with that file, members always need a certificate",
    ),
    supported(
        "peer-client-cert-file",
        "",
        "the certificate for dialling other members; --peer-cert-file unless given",
    ),
    supported(
        "peer-client-key-file",
        "",
        "the private key of that certificate",
    ),
    supported(
        "peer-cert-allowed-cn",
        "",
        "the common names that the certificates of members may have",
    ),
    supported(
        "peer-cert-allowed-hostname",
        "",
        "hosts, of which the certificate of a member must name one",
    ),
    supported_switch(
        "peer-auto-tls",
        "false",
        "whether to encrypt, without authentication, if no --peer-cert-file is given",
    ),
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
    supported(
        "initial-cluster-token",
        "etcd-cluster",
        "the cluster's name",
    ),
    supported_switch(
        "force-new-cluster",
        "false",
        "after a lost majority, continue as the only member; may lose writes",
    ),
    supported(
        "accept-moved-data",
        "",
        "the ID of a copied data directory that replaces the original",
    ),
    supported_switch(
        "rejoin-if-damaged",
        "false",
        "replaces a damaged log with the data of the other members",
    ),
    supported(
        "heartbeat-interval",
        "100",
        "milliseconds between a leader's heartbeats",
    ),
    supported(
        "election-timeout",
        "1000",
        "milliseconds without a heartbeat after which another member starts an election",
    ),
    supported_switch(
        "manual-finalize",
        "false",
        "whether a new version takes effect only on `quorate upgrade finalize`, so that members can roll back until then",
    ),
    supported("zone", "", "this member's zone, for --preferred-zone"),
    supported(
        "preferred-zone",
        "",
        "the zone that should have the leader; the same on all members",
    ),
    supported(
        "leader-priority",
        "0",
        "0 to 255; leadership moves to the member with the highest priority",
    ),
    supported(
        "leader-placement",
        "rank",
        "rank, or latency to move leadership also to where writes are quickest; the same on all members",
    ),
    supported(
        "auto-compaction-retention",
        "0",
        "how much history is kept, such as 30m; all of it with 0",
    ),
    supported(
        "auto-compaction-mode",
        "periodic",
        "whether the retention is a time (periodic) or a number of revisions (revision)",
    ),
    supported(
        "quota-backend-bytes",
        "0",
        "the maximum memory of keys and history; about a third of the memory limit with 0",
    ),
    supported(
        "listen-metrics-urls",
        "",
        "further URLs for metrics and health alone",
    ),
    supported(
        "cert-file",
        "",
        "the certificate for clients, in PEM; read again for each connection",
    ),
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
    supported(
        "client-cert-allowed-cn",
        "",
        "the common names that client certificates may have",
    ),
    supported(
        "client-cert-allowed-hostname",
        "",
        "hosts, of which a client certificate must name one",
    ),
    supported_switch(
        "auto-tls",
        "false",
        "whether to generate a self-signed certificate if no --cert-file is given",
    ),
    supported(
        "self-signed-cert-validity",
        "1",
        "years for which a generated certificate is valid",
    ),
    supported(
        "tls-min-version",
        "TLS1.2",
        "the lowest version for clients: TLS1.2 or TLS1.3",
    ),
    supported(
        "tls-max-version",
        "TLS1.3",
        "the highest version for clients",
    ),
    supported(
        "cipher-suites",
        "",
        "the cipher suites of TLS 1.2; all with ECDHE and AEAD unless given",
    ),
    supported_switch(
        "socket-reuse-port",
        "false",
        "whether other sockets may listen on the same ports",
    ),
    supported(
        "max-request-bytes",
        "1572864",
        "the maximum size of a write request, up to 32 MiB",
    ),
    supported(
        "max-txn-ops",
        "128",
        "the maximum number of operations in a transaction",
    ),
    supported(
        "auth-token",
        "simple",
        "only the option ttl of jwt has an effect; members share their own key",
    ),
    supported(
        "auth-token-ttl",
        "86400",
        "seconds after its last use at which a token expires",
    ),
    supported(
        "bcrypt-cost",
        "10",
        "the bcrypt cost of password hashes, from 4 to 31",
    ),
    supported("log-level", "info", "error, warn, info, debug or trace"),
    supported_switch(
        "enable-grpc-gateway",
        "true",
        "serve the JSON gateway under /v3/",
    ),
    supported(
        "cors",
        "",
        "the other origins whose web pages may use the gateway, or * for all",
    ),
    supported(
        "host-whitelist",
        "",
        "the host names under which the gateway serves requests without TLS, or * for all; by default those of the client URLs, or all with authentication",
    ),
    supported("log-format", "text", "text or json"),
    ignored("snapshot-count", "a snapshot is taken after 256 MiB of log"),
    ignored("max-snapshots", NO_DATABASE_FILE),
    ignored("max-wals", NO_DATABASE_FILE),
    ignored("backend-batch-interval", NO_DATABASE_FILE),
    ignored("backend-batch-limit", NO_DATABASE_FILE),
    ignored("backend-bbolt-freelist-type", NO_DATABASE_FILE),
    ignored("bootstrap-defrag-threshold-megabytes", NO_DATABASE_FILE),
    ignored_switch("txn-mode-write-with-shared-buffer", NO_DATABASE_FILE),
    ignored_switch("stop-grpc-service-on-defrag", NO_DATABASE_FILE),
    ignored(
        "snapshot-catchup-entries",
        "16 MiB of log are kept behind a snapshot",
    ),
    ignored(
        "max-learners",
        "there may be 1024 members, learners included",
    ),
    ignored(
        "wait-cluster-ready-timeout",
        "the wait is two election timeouts",
    ),
    ignored("downgrade-check-time", "there are no downgrades"),
    ignored("v2-deprecation", NO_VERSION_2),
    ignored(
        "raft-read-timeout",
        "members detect unresponsive peers automatically",
    ),
    ignored(
        "raft-write-timeout",
        "members detect unresponsive peers automatically",
    ),
    ignored("max-concurrent-streams", "there is no limit"),
    ignored("grpc-keepalive-min-time", "clients may ping at any rate"),
    ignored(
        "grpc-keepalive-interval",
        "idle connections are pinged after 30 seconds",
    ),
    ignored(
        "grpc-keepalive-timeout",
        "a ping times out after 30 seconds",
    ),
    ignored(
        "watch-progress-notify-interval",
        "the interval is 5 seconds, as Kubernetes expects",
    ),
    ignored("warning-apply-duration", "slow commands are not logged"),
    ignored(
        "warning-unary-request-duration",
        "slow requests are not logged",
    ),
    ignored(
        "compaction-batch-limit",
        "later writes free compacted history incrementally",
    ),
    ignored(
        "compaction-sleep-interval",
        "later writes free compacted history incrementally",
    ),
    ignored(
        "corrupt-check-time",
        "members whose data differs stop automatically",
    ),
    ignored(
        "compact-hash-check-time",
        "members whose data differs stop automatically",
    ),
    ignored(
        "feature-gates",
        "the feature gates concern etcd's own storage",
    ),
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
    ignored_switch("socket-reuse-address", ALWAYS_ENABLED),
    ignored_switch("pre-vote", ALWAYS_ENABLED),
    ignored_switch("strict-reconfig-check", ALWAYS_ENABLED),
    ignored_switch("initial-election-tick-advance", "elections begin at once"),
    ignored_switch(
        "initial-corrupt-check",
        "each record is checked when it is read",
    ),
    ignored_switch(
        "compact-hash-check-enabled",
        "members whose data differs stop automatically",
    ),
    ignored_switch(
        "enable-lease-checkpoint",
        "leases keep their time when another member leads",
    ),
    ignored_switch(
        "enable-lease-checkpoint-persist",
        "leases keep their time when another member leads",
    ),
    ignored_switch("memory-mlock", "the system decides what it keeps in memory"),
    ignored_switch("enable-pprof", "the program is not written in Go"),
    ignored_switch(
        "unsafe-no-fsync",
        "every acknowledged write is synced to disk",
    ),
    ignored_switch("enable-v2", NO_VERSION_2),
    ignored("proxy-failure-wait", NO_VERSION_2),
    ignored("proxy-refresh-interval", NO_VERSION_2),
    ignored("proxy-dial-timeout", NO_VERSION_2),
    ignored("proxy-write-timeout", NO_VERSION_2),
    ignored("proxy-read-timeout", NO_VERSION_2),
    ignored("discovery-proxy", NO_DISCOVERY),
    ignored("discovery-fallback", NO_DISCOVERY),
    ignored_switch("debug", "give --log-level=debug"),
    ignored("log-package-levels", "give --log-level"),
    ignored("log-output", STANDARD_ERROR),
    refused(
        "proxy",
        "there is no proxy for version 2 of the interface; write off",
    ),
    refused(
        "peer-crl-file",
        "revoked certificates are not looked up; list the valid ones in --peer-cert-allowed-cn",
    ),
    discovery("discovery"),
    discovery("discovery-srv"),
    discovery("discovery-srv-name"),
    discovery("discovery-endpoints"),
    discovery("discovery-token"),
    refused(
        "client-crl-file",
        "revoked certificates are not looked up; sign new ones with another authority",
    ),
    ignored_switch("peer-skip-client-san-verification", ALWAYS_ENABLED),
    ignored(
        "client-cert-file",
        "the server opens no client connections to itself",
    ),
    ignored(
        "client-key-file",
        "the server opens no client connections to itself",
    ),
    refused("enable-v2v3", NO_VERSION_2),
];

/// Looks up a flag by name, with or without the prefix `experimental-`.
pub(super) fn find(name: &str) -> Option<&'static Entry> {
    let name = name.strip_prefix("experimental-").unwrap_or(name);
    TABLE.iter().find(|entry| entry.name == name)
}

/// Returns the names of the flags that are supported or refused.
pub(super) fn names_with_effect() -> impl Iterator<Item = &'static str> {
    TABLE
        .iter()
        .filter(|entry| matches!(entry.effect, Effect::Supported { .. } | Effect::Refused(_)))
        .map(|entry| entry.name)
}

/// The first flag of each section of the help, and the heading of that section.
const SECTIONS: [(&str, &str); 10] = [
    ("name", "Member"),
    ("listen-client-urls", "Ports"),
    ("peer-secret-file", "Security between members"),
    ("initial-cluster", "Bootstrap and recovery"),
    ("heartbeat-interval", "Leadership and upgrades"),
    ("auto-compaction-retention", "Storage and metrics"),
    ("cert-file", "TLS for clients"),
    ("socket-reuse-port", "Connections and requests"),
    ("auth-token", "Authentication"),
    ("log-level", "Logging and the gateway"),
];

const ABOUT: &str = "A replicated store that etcd's clients work with. The flags are etcd's, and are \
    also read from variables such as ETCD_NAME. Other flags of etcd have no effect here, or are \
    refused with a remedy.";

const EXAMPLES: &str = "Examples:
  Three members on this machine:
    quorate-etcd local

  One member of a cluster:
    quorate-etcd --name n1 ...

  A member of a new cluster, from a snapshot of this server or of etcd:
    quorate-etcd restore FILE --name n1 ...
    quorate-etcd snapshot restore FILE [--skip-hash-check] [--accept-missing-writes]
        ...

  The same from an archive or from a stopped member's directory:
    quorate-etcd restore DIR --until POSITION|TIME --name n1 ...

  The commands in such a directory:
    quorate-etcd replay DIR [--from POSITION|TIME] [--until POSITION|TIME]

  The secrets and the certificates of a cluster:
    quorate-etcd credentials DIR --node n1=10.0.0.1,n2=10.0.0.2,n3=10.0.0.3";

/// Returns the help. clap only formats it, because clap cannot parse etcd's syntax.
pub(super) fn help() -> String {
    let mut command = Command::new("quorate-etcd")
        .about(ABOUT)
        .after_help(EXAMPLES)
        .max_term_width(100);
    for entry in TABLE {
        if let Some((_, heading)) = SECTIONS.iter().find(|(first, _)| *first == entry.name) {
            command = command.next_help_heading(*heading);
        }
        let Effect::Supported { default, help } = entry.effect else {
            continue;
        };
        let help = match default {
            "" => help.to_owned(),
            _ => format!("{help} [default: {default}]"),
        };
        let flag = Arg::new(entry.name).long(entry.name).help(help);
        command = command.arg(if entry.is_switch {
            flag.action(ArgAction::SetTrue)
        } else {
            flag.value_name("VALUE")
        });
    }
    command.render_help().to_string()
}
