//! Runs the tutorial's service from the files in `extensions/service/deploy`, under an emulation of
//! Kubernetes.

mod manifest;
mod runtime;
mod stateful_set;

use std::fs;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use quorate_tests::blocked_log::BlockedLog;
use quorate_tests::process::{Dialog, is_installed};
use serde_json::Value;

use self::manifest::{Manifest, NAME};
use self::runtime::Runtime;
use self::stateful_set::{StatefulSet, pod_name};
use crate::network;

/// The host of the kubelet and of the client.
const OUTSIDE: usize = 0;
const REPLICAS: usize = 5;

/// Starts a client that adds 1 to the counter until `totals` is closed, and returns its last total.
/// Each total must follow the total before it, so no write is lost or applied twice.
fn start_client(runtime: &Runtime, totals: Sender<u64>) -> JoinHandle<u64> {
    let manifest = runtime.manifest;
    let secret = format!("--secret-file={}/client.secret", manifest.secret_path());
    let mut command = runtime.command(OUTSIDE, "client", None);
    command.args([
        "call",
        "--timeout=2m",
        &secret,
        "--endpoint",
        &manifest.client_endpoint(),
    ]);
    thread::spawn(move || {
        let mut client = Dialog::start(&mut command).unwrap();
        let mut total = 0;
        while totals.send(total).is_ok() {
            thread::sleep(Duration::from_millis(20));
            total += 1;
            client.send("1").unwrap();
            assert_eq!(client.receive().unwrap(), total.to_string());
        }
        total
    })
}

/// Returns the ordinals of the pods that are members, and of those that vote.
fn members(set: &StatefulSet) -> Result<[Vec<usize>; 2], String> {
    let members: Vec<Value> = serde_json::from_str(&set.exec("members --json")?).unwrap();
    let ordinal = |member: &Value| {
        let name = member["address"].as_str()?.split_once('.')?.0;
        name.strip_prefix(NAME)?.strip_prefix('-')?.parse().ok()
    };
    let ordinals =
        |members: Vec<&Value>| members.into_iter().map(|it| ordinal(it).unwrap()).collect();
    let voters = members.iter().filter(|member| member["votes"] == true);
    Ok([members.iter().collect(), voters.collect()].map(ordinals))
}

/// The pods, and the progress of their client.
struct Cluster<'a> {
    set: StatefulSet<'a>,
    voters: usize,
    totals: Receiver<u64>,
    began: Instant,
}

impl Cluster<'_> {
    /// Waits until exactly the wanted pods are members, the cluster reports no problem, and the
    /// client writes. Returns the pods that vote.
    fn settle(&mut self, event: &str) -> Vec<usize> {
        let what = format!("a healthy cluster after {event}");
        self.set.run_until(&what, StatefulSet::is_ready);
        let voters = self.set.run_until(&what, |set| {
            let [mut members, voters] = members(set)?;
            members.sort_unstable();
            if members != set.wanted || voters.len() != self.voters {
                return Err(format!(
                    "the members are {members:?}, and the voters {voters:?}"
                ));
            }
            match set.exec("status --check") {
                Ok(_) => Ok(voters),
                Err(error) => Err(format!("{error}: {:?}", set.exec("status"))),
            }
        });
        let total = self.await_write();
        println!(
            "{:.0?} after the start, {total} writes: {what}",
            self.began.elapsed()
        );
        voters
    }

    /// Waits for a write that begins after this call, and returns its total.
    fn await_write(&mut self) -> u64 {
        self.totals.try_iter().for_each(drop);
        let next = || match self.totals.try_recv() {
            Err(mpsc::TryRecvError::Disconnected) => panic!("the client has failed"),
            total => total,
        };
        // The first write may have been in flight.
        self.set.run_until("a write", |_| next());
        self.set.run_until("a write", |_| next())
    }

    /// Restarts a pod whose log takes longer to open than the liveness probe would tolerate.
    fn start_slowly(&mut self, runtime: &Runtime, ordinal: usize) {
        let mut log = None;
        self.set.delete(&[ordinal], || {
            log = Some(BlockedLog::new(&runtime.volume(&pod_name(ordinal))));
        });
        let limit = runtime.manifest.probe("livenessProbe").failure_threshold;
        self.set
            .run_until("twice the limit of the liveness probe", |set| {
                assert!(!set.pods[&ordinal].is_ready);
                set.pods[&ordinal].liveness.count > 2 * limit
            });
        self.await_write();
        log.unwrap().wait_for_reader();
    }
}

fn disturb(runtime: &Runtime, cluster: &mut Cluster) {
    let all: Vec<usize> = (0..REPLICAS).collect();
    let wipe = |ordinal| fs::remove_dir_all(runtime.volume(&pod_name(ordinal))).unwrap();

    cluster.set.wanted.clone_from(&all);
    let voters = cluster.settle("the first start");

    cluster.start_slowly(runtime, voters[0]);
    let voters = cluster.settle("a slow start");

    cluster.set.kill(voters[0]);
    wipe(voters[0]);
    let voters = cluster.settle("the loss of a voter's machine and volume");

    cluster.set.delete(&voters[..1], || wipe(voters[0]));
    cluster.settle("the deletion of a voter's pod and volume");

    cluster.set.delete(&all, || {});
    cluster.settle("new addresses for all pods");

    for ordinal in (0..REPLICAS).rev() {
        cluster.set.delete(&[ordinal], || {});
        cluster.set.run_until("the new pod", StatefulSet::is_ready);
    }
    cluster.settle("a rolling update");

    cluster.set.wanted.truncate(cluster.voters);
    cluster.settle("scaling down");
    cluster.set.wanted = all;
    cluster.settle("scaling up");
}

#[test]
#[ignore = "takes more than a minute"]
fn five_pods_under_load_need_no_operator_and_lose_no_write() {
    // With a spare host, every new pod gets another address.
    let Some(network) = network(REPLICAS + 2) else {
        return;
    };
    if !["python3", "pgrep", "setpriv"]
        .iter()
        .all(|it| is_installed(it, "five pods"))
    {
        return;
    }
    let manifest = Manifest::read();
    let runtime = &Runtime::new(&network, &manifest);
    let (sender, totals) = mpsc::channel();
    let mut cluster = Cluster {
        set: StatefulSet::new(runtime, OUTSIDE + 1..network.hosts()),
        voters: manifest.voters(),
        totals,
        began: Instant::now(),
    };
    let client = start_client(runtime, sender);
    let run = move || {
        disturb(runtime, &mut cluster);
        drop(cluster.totals);
        cluster
            .set
            .run_until("the client's end", |_| client.is_finished());
        let total = client.join().unwrap();
        assert_eq!(cluster.set.exec("query"), Ok(total.to_string()));
    };
    network.run_on(OUTSIDE, run).unwrap();
}
