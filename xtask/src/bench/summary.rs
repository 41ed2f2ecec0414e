//! The section "Newest run" of `docs/performance.md`: runs the benchmarks that it needs, and picks their figures.

use std::fs;
use std::path::Path;

use anyhow::Result;
use xshell::{Shell, cmd};

use super::table::{Table, thousands};
use super::{Effort, etcd};
use crate::project::Project;

/// The runs of the workspace's benchmarks: the name of the output, the benchmark, its tables, and the effort.
const OURS: [(&str, &str, &str, &str); 5] = [
    ("ours", "cluster", "--only limits,memory,durable,reads,faults", "--seconds 0.6 --rounds 3"),
    ("defaults", "cluster", "--only places,starts", "--seconds 0.1 --rounds 15"),
    // The speed of a shared machine changes within a second by more than the engines differ.
    ("paxos", "cluster", "--only engines", "--seconds 0.02 --rounds 75"),
    ("threads", "cluster", "--only places --threads {cores}", "--seconds 0.1 --rounds 15"),
    ("costs", "costs", "--seconds 0.5", ""),
];

/// The runs of `benches/peers`: the name of the output, its table, and the effort.
const PEERS: [(&str, &str, &str); 4] = [
    ("openraft", "cluster", "--seconds 0.4 --rounds 5"),
    ("shape", "cluster --like-openraft --workers 1", "--seconds 0.2 --rounds 7"),
    ("workers", "cluster --like-openraft --workers 16", "--seconds 0.2 --rounds 5"),
    ("engines", "engines", "--seconds 0.2 --rounds 7"),
];

/// Runs the benchmarks, and writes the output of each to a file in `directory`.
pub(super) fn measure(project: &Project, sh: &Shell, effort: Effort, directory: &Path) -> Result<()> {
    let save = |name: &str, text: String| sh.write_file(directory.join(format!("{name}.txt")), text + "\n");
    let cores = std::thread::available_parallelism()?.to_string();
    let options = |tables: &str, full_effort: &str| -> Vec<String> {
        let is_shortened = effort == Effort::Smoke && !full_effort.is_empty();
        let effort = if is_shortened { "--seconds 0.2 --rounds 1" } else { full_effort };
        format!("{tables} {effort}").replace("{cores}", &cores).split_whitespace().map(String::from).collect()
    };
    save("machine", machine(sh, &cores)?)?;

    let (profile, _) = effort.profile();
    let bench_profile = (effort == Effort::Smoke).then_some(profile);
    for (name, bench, tables, effort) in OURS {
        eprintln!("measuring {name}");
        let cargo = cmd!(
            sh,
            "cargo bench -q {bench_profile...} -p benches --features multi-paxos --bench {bench} --"
        );
        save(name, cargo.args(options(tables, effort)).read()?)?;
    }
    let target = project.target();
    for (name, table, effort) in PEERS {
        eprintln!("measuring {name}");
        let cargo = cmd!(
            sh,
            "cargo run -q {profile} --manifest-path benches/peers/Cargo.toml --target-dir {target} --"
        );
        save(name, cargo.args(options(table, effort)).read()?)?;
    }
    eprintln!("measuring etcd");
    Ok(save("etcd", etcd::measure(project, sh, effort, &options("", "--seconds 0.5 --rounds 11"))?)?)
}

/// Returns a line with the date, the processor, the kernel and the compiler.
fn machine(sh: &Shell, cores: &str) -> Result<String> {
    let cpuinfo = sh.read_file("/proc/cpuinfo")?;
    let model = cpuinfo.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let processor = model.map_or("unknown processor", |(_, name)| name);
    let (date, kernel) = (cmd!(sh, "date +%F").read()?, cmd!(sh, "uname -r").read()?);
    let kernel = kernel.split('.').take(2).collect::<Vec<_>>().join(".");
    let rustc = cmd!(sh, "rustc --version").read()?;
    let rust = rustc.split(' ').nth(1).unwrap_or_default();
    Ok(format!("{date}, {cores} cores ({processor}), Linux {kernel}, Rust {rust}."))
}

/// The name of a benchmark's output, and text from the header of one of its tables.
type Source = (&'static str, &'static str);

const DURABLE: Source = ("ours", "writes, TCP and files: clients");
const MEMORY: Source = ("ours", "writes, in memory");
const READS: Source = ("ours", "linearizable reads");
const LIMITS: Source = ("ours", "limit of the machine");
const SLOW_DISK: Source = ("ours", "5 ms more per sync of the leader's disk");
const STALL: Source = ("ours", "500 ms stall, 64 clients");
const OPENRAFT: Source = ("openraft", "clients");
const SHAPE: Source = ("shape", "clients");
const WORKERS: Source = ("workers", "clients");
const ETCD: Source = ("etcd", "requests");
const ENGINES: Source = ("engines", "engine");

/// A column of a table. The first column is 1.
type Column = (Source, usize);

/// Where the figures of a row of the summary come from. `{}` in a row's key is replaced by each case.
enum Figures {
    /// The cells as they are.
    Cells(Column, &'static str),
    /// The cells, as percentages.
    Percent(Column, &'static str),
    /// The first cells divided by the second cells.
    Ratio(Column, &'static str, Column, &'static str),
    /// The allocations of each node for a batch, in the column and the cluster size of each case.
    Allocations,
    /// The ratio of quorate's engine to a peer's engine, in the column of each case.
    Engine(&'static str),
}

use Figures::{Allocations, Cells, Engine, Percent, Ratio};

/// The label of some cases, and the text that identifies each case in a table.
type Cases = (&'static str, &'static [&'static str]);

const ONE: Cases = ("1 client", &["1"]);
const FEW: Cases = ("1 / 64 clients", &["1", "64"]);
const SOME: Cases = ("1 / 64 / 256 clients", &["1", "64", "256"]);
const BUSY: Cases = ("64 / 256 clients", &["64", "256"]);
const WIDE: Cases = ("1 / 64 / 1,024 clients", &["1", "64", "1024"]);
const MANY: Cases = ("1 / 64 / 1,024 / 4,096 clients", &["1", "64", "1024", "4096"]);
const LOADED: Cases = ("64 / 256 / 1,024 clients", &["64", "256", "1024"]);
const IN_FLIGHT: Cases = ("1 / 64 / 1,024 commands in flight", &["2", "3", "4"]);
const DISKS: Cases = ("the leader's / a follower's", &["the leader's disk", "a follower's disk"]);
const STARTS: Cases = ("a lone node / a follower / all three", &["a lone node", "a follower", "three nodes"]);

#[rustfmt::skip]
const COMPARISONS: &[(&str, Cases, Figures)] = &[
    ("writes in memory, relative to openraft", MANY, Cells((OPENRAFT, 7), "{}")),
    ("writes in the setup of openraft's own benchmark, nodes on 1 worker, relative to openraft", MANY, Cells((SHAPE, 7), "{}")),
    ("writes in that setup, 1 worker, in % of tasks and channels without protocol, log and state machine", MANY, Percent((SHAPE, 10), "{}")),
    ("writes in that setup, 16 workers, in % of tasks and channels without protocol, log and state machine", MANY, Percent((WORKERS, 10), "{}")),
    ("writes in memory on a runtime of one thread, in % of the best `apply_on`", WIDE, Percent((("defaults", "default per second"), 5), "{}")),
    ("writes in memory on `#[tokio::main]`, in % of the best `apply_on`", WIDE, Percent((("threads", "default per second"), 5), "{}")),
    ("writes in memory on Multi-Paxos, in % of Raft", ONE, Percent((("paxos", "memory: clients | Raft"), 4), "{}")),
    ("ms from a start with a small log to the first answered write", STARTS, Cells((("defaults", "starts"), 2), "{}, again")),
    ("the engine without a runtime, relative to raft-rs", IN_FLIGHT, Engine("raft-rs")),
    ("the engine without a runtime, relative to omnipaxos", IN_FLIGHT, Engine("omnipaxos")),
    ("puts of `extensions/kv`, relative to etcd", SOME, Cells((ETCD, 5), "puts | {}")),
    ("linearizable gets of `extensions/kv`, relative to etcd", SOME, Cells((ETCD, 5), "linearizable gets | {}")),
    ("puts of `extensions/kv`, in % of one redis-server that neither replicates nor syncs", BUSY, Percent((ETCD, 8), "puts | {}")),
    ("puts of `extensions/kv`, in % of a server with three synced files and no protocol or state", BUSY, Percent((ETCD, 10), "puts | {}")),
    ("p50 of a synced write, relative to one sync of the disk", ONE, Cells((DURABLE, 6), "{}")),
    ("synced writes, in % of the same data path without a protocol", LOADED, Cells((DURABLE, 8), "{}")),
    ("p99 of a synced write, relative to its p50", LOADED, Ratio((DURABLE, 4), "{}", (DURABLE, 3), "{}")),
    ("p50 of a linearizable read, relative to a loopback round trip", ONE, Ratio((READS, 4), "idle | {}", (LIMITS, 2), "loopback round trip, 64 bytes")),
    ("commands per second in memory, 64 in each call", FEW, Cells((MEMORY, 3), "64 at once | {}")),
    ("p50 of a write if the leader's disk takes 5 ms more per sync, relative to the usual disk", FEW,
        Ratio((SLOW_DISK, 4), "leader's disk slow, applied once durable | {}", (SLOW_DISK, 4), "usual, applied once durable | {}")),
    ("p50 of a write with that slow disk and `apply_ahead_bytes_max`, relative to the usual disk", FEW,
        Ratio((SLOW_DISK, 4), "leader's disk slow, applied ahead | {}", (SLOW_DISK, 4), "usual, applied ahead | {}")),
    ("a disk hangs for 500 ms: elections", DISKS, Cells((STALL, 4), "{}, applied once durable")),
    ("ms until half of the write rate is back", DISKS, Cells((STALL, 5), "{}, applied once durable")),
    ("a disk hangs for 500 ms, with `apply_ahead_bytes_max`: elections", DISKS, Cells((STALL, 4), "{}, applied ahead")),
    ("ms until half of the write rate is back", DISKS, Cells((STALL, 5), "{}, applied ahead")),
    ("allocations per node for a batch of 64 commands", ("one node / three", &["1", "3"]), Allocations),
];

#[rustfmt::skip]
const CEILINGS: &[(&str, Cases, Figures)] = &[
    ("tasks and channels without protocol, log and state machine, relative to openraft", MANY, Cells((OPENRAFT, 9), "{}")),
    ("syncing three files at once, as three nodes on one disk do, relative to one file", ("p50", &[""]),
        Ratio((LIMITS, 2), "the same, three files at once", (LIMITS, 2), "write + fdatasync, 512 bytes, zero-filled file")),
    ("p50 of the data path without a protocol, relative to one sync", ONE, Cells((DURABLE, 9), "{}")),
    ("puts of one redis-server, neither replicated nor synced, relative to etcd", SOME, Cells((ETCD, 7), "puts | {}")),
    ("linearizable gets of one redis-server, neither replicated nor synced, relative to etcd", SOME, Cells((ETCD, 7), "linearizable gets | {}")),
    ("system calls per synced write, of three nodes and the clients", WIDE, Cells((("costs", "system calls per write"), 3), "one at a time | {}")),
];

/// The rows of the first table: the requests, the column of their rate, the row's key, and the numbers of clients.
const REQUESTS: [(&str, Column, &str, Cases); 3] = [
    ("writes, over TCP and synced to files", (DURABLE, 2), "{}", MANY),
    ("linearizable reads, over TCP", (READS, 3), "idle | {}", WIDE),
    ("writes, in memory", (MEMORY, 3), "one at a time | {}", MANY),
];

/// Returns the summary of the outputs in `directory`.
pub(super) fn render(directory: &Path) -> Result<String> {
    let mut lines = vec![fs::read_to_string(directory.join("machine.txt"))?];
    lines.push("| requests | clients | per second | p50 ms | p99 ms |\n|---|---|---|---|---|".to_owned());
    for (name, (source, column), key, (_, cases)) in REQUESTS {
        let table = read(directory, source)?;
        for case in cases {
            let key = key.replace("{}", case);
            let (clients, rate) = (thousands(case.parse()?), thousands(table.number(&key, column)?));
            let (p50, p99) = (table.cell(&key, column + 1)?, table.cell(&key, column + 2)?);
            lines.push(format!("| {name} | {clients} | {rate} | {p50} | {p99} |"));
        }
    }
    for (title, rows) in [("compared", COMPARISONS), ("limit", CEILINGS)] {
        lines.push(format!("\n| {title} | cases | measured |\n|---|---|---|"));
        for (name, (label, cases), figures) in rows {
            let figures: Result<Vec<_>> = cases.iter().map(|case| figures.of(directory, case)).collect();
            lines.push(format!("| {name} | {label} | {} |", figures?.join(" / ")));
        }
    }
    lines.push(
        "\nIn the setup of openraft's own benchmark with its 16 workers, writes per second (p50):\n"
            .to_owned(),
    );
    for row in read(directory, WORKERS)?.rows() {
        lines.push(format!("| {} |", row[..row.len().min(4)].join(" | ")));
    }
    Ok(lines.join("\n"))
}

fn read(directory: &Path, (name, title): Source) -> Result<Table> {
    Table::read(&directory.join(format!("{name}.txt")), title)
}

impl Figures {
    /// Returns the figure of one case.
    fn of(&self, directory: &Path, case: &str) -> Result<String> {
        let number = |(source, column): Column, key: &str| {
            read(directory, source)?.number(&key.replace("{}", case), column)
        };
        Ok(match *self {
            Cells((source, column), key) => {
                let table = read(directory, source)?;
                let cell =
                    table.cell(&key.replace("{}", case), column)?.trim_end_matches([' ', '%', 'm', 's']);
                cell.parse::<u32>().map_or_else(|_| cell.to_owned(), |whole| thousands(whole.into()))
            }
            Percent(column, key) => format!("{:.0}", 100.0 * number(column, key)?),
            Ratio(over, over_key, under, under_key) => {
                format!("{:.2}", number(over, over_key)? / number(under, under_key)?)
            }
            Allocations => {
                let column =
                    (("costs", "allocations per 64 commands of 256 bytes"), if case == "1" { 2 } else { 3 });
                let all = number(column, "a client, propose_batch of 64")?;
                format!("{:.1}", (all - number(column, "of these, the call's own")?) / case.parse::<f64>()?)
            }
            Engine(peer) => {
                let key = format!("ratio: quorate raft, one entry with all (as `node` does) / {peer}'s best");
                format!("{:.2}", number((ENGINES, case.parse()?), &key)?)
            }
        })
    }
}
