//! The table of all benchmarks.

/// A program that measures.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    /// The bench target with this name.
    Bench(&'static str),
    /// The main program of `benches/peers`.
    Peers,
}

/// One run of a benchmark whose tables are in the manual.
pub(super) struct Section {
    pub(super) name: &'static str,
    pub(super) about: &'static str,
    pub(super) program: Program,
    /// The options of a real run, without `--rounds`.
    pub(super) options: &'static str,
    /// The options of a run that only shows that the benchmark works.
    pub(super) short: &'static str,
    /// The tables that the run publishes. The pages have markers with these names.
    pub(super) tables: &'static [&'static str],
}

pub(super) const BESIDE_ETCD: Program = Program::Bench("beside_etcd");
pub(super) const INTERFACES: Program = Program::Bench("interfaces");
pub(super) const SQLITE: Program = Program::Bench("sqlite");

/// The arguments of Cargo that select the packages of all sections. Every build selects all of
/// them, so that the features, and so the built code, do not depend on the chosen sections.
pub(super) const PACKAGES: [&str; 6] = [
    "--package=benches",
    "--package=interfaces",
    "--package=quorate-etcd",
    "--package=quorate-transactions",
    "--package=replicated-sqlite",
    "--features=benches/multi-paxos,benches/paxos",
];

/// The sections, in the order in which they run.
pub(super) const SECTIONS: [Section; 16] = [
    Section {
        name: "interfaces",
        about: "each feature through Node, Client, the gateway, partitions and the operator's commands",
        program: INTERFACES,
        options: "",
        short: "--rounds 1 --millis 100 --megabytes 1 --callers-max 64 --skip-without-root",
        tables: &["interfaces"],
    },
    Section {
        name: "openraft",
        about: "the library beside openraft: sustained rate, CPU time, latency",
        program: Program::Peers,
        options: "cluster",
        short: "cluster --rounds 1 --seconds 0.5 --keys 4000 --intervals 1 --cold",
        tables: &["beside-openraft", "openraft-costs", "openraft-latency"],
    },
    Section {
        name: "etcd",
        about: "quorate-etcd beside etcd: memory, sustained rate, latency",
        program: BESIDE_ETCD,
        options: "--only memory,sustained,requests",
        short: "--only memory,sustained,requests --short",
        tables: &[
            "etcd-memory",
            "beside-etcd",
            "etcd-latency",
            "etcd-requests",
        ],
    },
    Section {
        name: "etcd-scans",
        about: "quorate-etcd beside etcd: paged lists and lagging watchers",
        program: BESIDE_ETCD,
        options: "--only scans",
        short: "--only scans --short",
        tables: &["etcd-scans"],
    },
    Section {
        name: "failover",
        about: "quorate-etcd beside etcd: the gap in writes when the leader fails",
        program: BESIDE_ETCD,
        options: "--only failover",
        short: "--only failover --short",
        tables: &["failover"],
    },
    Section {
        name: "engines",
        about: "Raft, Multi-Paxos and leaderless Paxos",
        program: Program::Bench("engines"),
        options: "",
        short: "--short",
        tables: &["engines", "engines-baseline"],
    },
    Section {
        name: "comparison",
        about: "the throughput that the comparison of replicas costs",
        program: Program::Bench("comparison"),
        options: "",
        short: "--keys 1000 --rounds 1",
        tables: &["comparison"],
    },
    Section {
        name: "encryption",
        about: "the throughput that the encryption with secrets costs",
        program: Program::Bench("encryption"),
        options: "",
        short: "--millis 50 --rounds 1",
        tables: &["encryption"],
    },
    Section {
        name: "groups",
        about: "the CPU time of a write, by the number of groups",
        program: Program::Bench("groups"),
        options: "",
        short: "--millis 50 --rounds 1 --groups 1,16 --rate 200 --threads 2",
        tables: &["groups", "busy-neighbour"],
    },
    Section {
        name: "idle-groups",
        about: "the CPU time, memory and failover of idle groups",
        program: Program::Bench("idle_groups"),
        options: "",
        short: "--groups 50 --seconds 1 --rounds 1",
        tables: &["idle-groups", "groups-failover"],
    },
    Section {
        name: "transactions",
        about: "transactions beside plain writes, and on a hot key",
        program: Program::Bench("commit"),
        options: "",
        short: "--short",
        tables: &["transactions", "hot-key"],
    },
    Section {
        name: "sqlite",
        about: "replicated SQLite beside SQLite alone and hiqlite",
        program: SQLITE,
        options: "--mebibytes 1024 --seconds 5",
        short: "--mebibytes 2 --seconds 0.5 --rounds 1",
        tables: &["sqlite", "sqlite-costs"],
    },
    Section {
        name: "placement",
        about: "a distant leader, with and without leader placement",
        program: BESIDE_ETCD,
        options: "--only placement",
        short: "--only placement --short",
        tables: &["placement"],
    },
    Section {
        name: "members",
        about: "quorate-etcd beside etcd with three, five and seven members",
        program: BESIDE_ETCD,
        options: "--only members",
        short: "--only members --short",
        tables: &["members"],
    },
    Section {
        name: "overload",
        about: "the library, quorate-etcd and etcd at ten times their capacity",
        program: BESIDE_ETCD,
        options: "--only overload",
        short: "--only overload --short",
        tables: &["overload"],
    },
    Section {
        name: "faulty",
        about: "the library, quorate-etcd and etcd with a faulty leader",
        program: BESIDE_ETCD,
        options: "--only faulty --roles leader",
        short: "--only faulty --short",
        tables: &["faulty-leader"],
    },
];

/// The bench targets whose results are not in the manual, with the options of a short run.
pub(super) const UNPUBLISHED: [(&str, &str); 10] = [
    ("cluster", "--seconds 0.05 --rounds 1 --entries 20000"),
    ("costs", "--seconds 0.05"),
    ("troubled", "--seconds 1 --rounds 1"),
    ("snapshot", "--mebibytes 4 --rounds 1"),
    (
        "snapshot",
        "--backup --mebibytes 20 --value 4096 --writes 200 --rounds 1",
    ),
    ("wal", "--seconds 0.05 --rounds 1 --batches 16 --reopened 4"),
    ("micro", ""),
    ("partitions", ""),
    ("beside_etcd", "--only snapshots,list,watchers --short"),
    ("processes", "--machines 5 --rounds 1"),
];
