//! [`StatefulSet`]: the parts of Kubernetes that a pod notices: its controller, the kubelet and DNS.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use quorate_tests::process::{Process, output_of};
use quorate_tests::wait::{Attempt, Wait};

use super::manifest::{NAME, Probe};
use super::runtime::{Runtime, signal};

/// The factor by which the probes' periods and the DNS cache are shortened. Timeouts keep their
/// length, so that a busy machine fails no probe.
const SPEED: u32 = 10;
/// The time for which the DNS of Kubernetes may return an old record.
const DNS_CACHE: Duration = Duration::from_secs(30);

pub(super) fn pod_name(ordinal: usize) -> String {
    format!("{NAME}-{ordinal}")
}

/// The results of a probe of a container.
#[derive(Default)]
pub(super) struct Results {
    last_at: Option<Instant>,
    pub(super) count: u32,
    /// The number of failures since the last success.
    failures: u32,
}

impl Results {
    /// Runs `probe` if it is due. Returns false at its threshold of failures, and true on success.
    fn update(&mut self, probe: &Probe, address: SocketAddr) -> Option<bool> {
        if self
            .last_at
            .is_some_and(|at| at.elapsed() < probe.period / SPEED)
        {
            return None;
        }
        self.last_at = Some(Instant::now());
        self.count += 1;
        if get(probe, address).is_ok_and(|response| response.starts_with("HTTP/1.1 200")) {
            self.failures = 0;
            return Some(true);
        }
        self.failures += 1;
        (self.failures >= probe.failure_threshold).then_some(false)
    }
}

fn get(probe: &Probe, address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect_timeout(&address, probe.timeout)?;
    stream.set_read_timeout(Some(probe.timeout))?;
    let headers = "User-Agent: kube-probe\r\nAccept: */*\r\nConnection: close";
    let request = format!(
        "GET {} HTTP/1.1\r\nHost: {address}\r\n{headers}\r\n\r\n",
        probe.path
    );
    stream.write_all(request.as_bytes())?;
    io::read_to_string(stream)
}

pub(super) struct Pod {
    host: usize,
    container: Process,
    pub(super) liveness: Results,
    readiness: Results,
    pub(super) is_ready: bool,
    /// The time at which the pod got SIGTERM.
    deleted_at: Option<Instant>,
}

/// Pods that run while [`run_until`](Self::run_until) is called. The test fails where the kubelet
/// would restart a container, or kill it after the grace period.
pub(super) struct StatefulSet<'a> {
    runtime: &'a Runtime<'a>,
    /// The ordinals of the pods that should run.
    pub(super) wanted: Vec<usize>,
    pub(super) pods: BTreeMap<usize, Pod>,
    /// The hosts without a pod. A new pod takes the first, and so the old address of another pod.
    free_hosts: VecDeque<usize>,
    /// The versions of the hosts file that DNS does not return yet, and their times.
    dns: VecDeque<(Instant, String)>,
}

impl<'a> StatefulSet<'a> {
    pub(super) fn new(runtime: &'a Runtime<'a>, hosts: impl Iterator<Item = usize>) -> Self {
        Self {
            runtime,
            wanted: Vec::new(),
            pods: BTreeMap::new(),
            free_hosts: hosts.collect(),
            dns: VecDeque::new(),
        }
    }

    /// Supervises the pods until `condition` succeeds.
    pub(super) fn run_until<A: Attempt>(
        &mut self,
        what: &str,
        mut condition: impl FnMut(&Self) -> A,
    ) -> A::Value {
        let wait = Wait {
            interval: Duration::from_millis(100),
            ..Wait::DEFAULT
        };
        wait.until_blocking(what, || {
            self.reconcile();
            self.probe();
            self.update_dns();
            condition(self)
        })
    }

    /// Deletes the pods that are not wanted, and creates those that are missing.
    fn reconcile(&mut self) {
        self.pods.retain(|ordinal, pod| {
            if pod.deleted_at.is_none() && !self.wanted.contains(ordinal) {
                signal(&pod.container, "-TERM");
                pod.deleted_at = Some(Instant::now());
                pod.is_ready = false;
            }
            let Some(status) = pod.container.exit_status() else {
                let grace_period = self.runtime.manifest.grace_period();
                let is_late = pod.deleted_at.is_some_and(|at| at.elapsed() > grace_period);
                assert!(!is_late, "pod {ordinal} exceeds the grace period");
                return true;
            };
            let is_graceful = pod.deleted_at.is_some() && status.success();
            assert!(is_graceful, "pod {ordinal} has ended with {status}");
            self.free_hosts.push_back(pod.host);
            false
        });
        for ordinal in &self.wanted {
            self.pods.entry(*ordinal).or_insert_with(|| {
                let name = pod_name(*ordinal);
                let host = self.free_hosts.pop_front().unwrap();
                let volume = self.runtime.volume(&name);
                let mut command = self.runtime.command(host, &name, Some(&volume));
                Pod {
                    host,
                    container: Process::start(command.args(self.runtime.manifest.arguments(&name))),
                    liveness: Results::default(),
                    readiness: Results::default(),
                    is_ready: false,
                    deleted_at: None,
                }
            });
        }
    }

    fn probe(&mut self) {
        let liveness = self.runtime.manifest.probe("livenessProbe");
        let readiness = self.runtime.manifest.probe("readinessProbe");
        for (ordinal, pod) in self.pods.iter_mut().filter(|it| it.1.deleted_at.is_none()) {
            let ip = self.runtime.network.address(pod.host);
            let is_alive = pod.liveness.update(&liveness, (ip, liveness.port).into());
            assert_ne!(
                is_alive,
                Some(false),
                "pod {ordinal} fails its liveness probe"
            );
            let is_ready = pod
                .readiness
                .update(&readiness, (ip, readiness.port).into());
            pod.is_ready = is_ready.unwrap_or(pod.is_ready);
        }
    }

    /// Publishes the pods' addresses with a delay. A Service resolves to its pods, instead of to a
    /// virtual address.
    fn update_dns(&mut self) {
        let mut hosts = String::new();
        for (ordinal, pod) in &self.pods {
            let ip = self.runtime.network.address(pod.host);
            for name in self
                .runtime
                .manifest
                .dns_names(&pod_name(*ordinal), pod.is_ready)
            {
                writeln!(hosts, "{ip} {name}").unwrap();
            }
        }
        self.dns.push_back((Instant::now(), hosts));
        while let Some((_, hosts)) = self
            .dns
            .pop_front_if(|it| it.0.elapsed() >= DNS_CACHE / SPEED)
        {
            self.runtime.write_setting("hosts", &hosts);
        }
    }

    /// Stops pods with SIGTERM, and calls `meanwhile` before they are created again.
    pub(super) fn delete(&mut self, ordinals: &[usize], meanwhile: impl FnOnce()) {
        let wanted = self.wanted.clone();
        self.wanted.retain(|ordinal| !ordinals.contains(ordinal));
        self.run_until("the pods' exit", |set| set.pods.len() == set.wanted.len());
        meanwhile();
        self.wanted = wanted;
    }

    /// Ends a pod as the failure of its machine does. The pod is then created again.
    pub(super) fn kill(&mut self, ordinal: usize) {
        let pod = self.pods.remove(&ordinal).unwrap();
        signal(&pod.container, "-KILL");
        pod.container.wait();
        self.free_hosts.push_back(pod.host);
    }

    /// Returns whether exactly the wanted pods run, and are ready.
    pub(super) fn is_ready(&self) -> bool {
        self.pods.keys().eq(&self.wanted) && self.pods.values().all(|pod| pod.is_ready)
    }

    /// Runs the program in the first pod, as `kubectl exec` does.
    pub(super) fn exec(&self, arguments: &str) -> Result<String, String> {
        let mut command = self.runtime.command(self.pods[&0].host, &pod_name(0), None);
        output_of(command.args(arguments.split(' ')))
    }
}
