//! Records all packets of a cluster on three hosts, and searches them for a stored value.

use std::fs;
use std::path::Path;

use quorate_network::Network;
use quorate_tests::process::output_of;
use quorate_tests::process_cluster::ProcessCluster;
use quorate_tests::programs::{operator_tool, program};
use quorate_tests::wait::eventually_blocking;

use super::probe::etcd;
use crate::network;

const IDS: [u64; 3] = [1, 2, 3];
const CLIENT_HOST: usize = 0;
const VALUE: &str = "salary-of-alice";
/// [`VALUE`] in Base64.
const ENCODED_VALUE: &str = "c2FsYXJ5LW9mLWFsaWNl";
const SECRETS: &str = "--secret-file member.secret --client-admin-secret-file client.secret";

/// A cluster whose member `id` runs on the host with that number.
struct Cluster<'a> {
    network: &'a Network,
    members: ProcessCluster,
}

impl<'a> Cluster<'a> {
    fn new(network: &'a Network) -> Self {
        let hosts = IDS.map(|id| (id, network.address(id as usize).into()));
        let members = ProcessCluster::in_namespaces(hosts);
        for name in ["member.secret", "client.secret"] {
            members.write_file(name, super::credential(name));
        }
        network.record();
        Self { network, members }
    }

    /// Starts or restarts member `id`.
    fn start(&mut self, id: u64, name: &str, arguments: &str) {
        let mut command = self.members.command_for(id, program(name), arguments);
        let launch = || {
            self.members.launch(id, &mut command);
        };
        self.network.run_on(id as usize, launch).unwrap();
    }

    fn start_kv(&mut self, id: u64, flags: &str) {
        let seeds = self.members.addresses(IDS, "peer");
        let arguments = format!(
            "serve --engine raft --data {{data}} --seeds {seeds} --expect 3 --peer-listen {{host}}:{{peer}} \
             --listen 127.0.0.1:{{redis}} --client-listen {{host}}:{{client}} {flags}"
        );
        self.start(id, "quorate-kv", &arguments);
    }

    /// Runs a command of a client against member `id` until it succeeds, and returns its output.
    fn run(&self, id: u64, program: impl AsRef<Path> + Sync, arguments: &str) -> String {
        let mut output = String::new();
        eventually_blocking(arguments, || {
            let mut command = self.members.command_for(id, &program, arguments);
            let printed = self.network.run_on(CLIENT_HOST, || output_of(&mut command));
            printed.unwrap().map(|printed| output = printed).is_ok()
        });
        output
    }

    /// Writes the value, and reads it through each member.
    fn use_kv(&self, credential: &str) {
        let client = format!("client --servers 1={{host}}:{{client}} {credential}");
        self.run(
            1,
            program("quorate-kv"),
            &format!("{client} SET key {VALUE}"),
        );
        for id in IDS {
            let read = self.run(id, program("quorate-kv"), &format!("{client} GET key"));
            assert!(read.contains(VALUE), "{read}");
        }
    }

    /// Returns whether the value has crossed the network in the clear since the previous call.
    fn has_leaked(&self) -> bool {
        String::from_utf8_lossy(&self.network.record()).contains(VALUE)
    }
}

#[test]
fn open_cluster_gains_secrets_one_member_at_a_time_and_then_shows_no_data() {
    let Some(network) = network(1 + IDS.len()) else {
        return;
    };
    let mut cluster = Cluster::new(&network);
    for id in IDS {
        cluster.start_kv(id, "--insecure");
    }
    cluster.use_kv("");
    assert!(cluster.has_leaked());

    let optional = format!("{SECRETS} --secret-optional --client-secret-optional --insecure");
    for (flags, credential) in [(&*optional, ""), (SECRETS, "--secret-file client.secret")] {
        for id in IDS {
            cluster.start_kv(id, flags);
            cluster.use_kv(credential);
        }
    }
    let operator = "--endpoint {host}:{client} --secret-file client.secret";
    cluster.run(1, operator_tool(), &format!("{operator} wait --timeout 20"));

    network.record();
    cluster.use_kv("--secret-file client.secret");
    cluster.run(2, operator_tool(), &format!("{operator} backup kv.backup"));
    let backup = fs::read(cluster.members.path("kv.backup")).unwrap();
    assert!(String::from_utf8_lossy(&backup).contains(VALUE));
    assert!(!cluster.has_leaked());
}

#[test]
fn members_of_etcd_show_data_only_without_secret() {
    let Some(network) = network(1 + IDS.len()) else {
        return;
    };
    let mut cluster = Cluster::new(&network);
    let urls = IDS.map(|id| format!("etcd-{id}=http://{}", cluster.members.address(id, "peer")));
    let optional = "--peer-secret-file member.secret --peer-secret-optional --insecure";
    for (flags, leaks) in [
        ("--insecure", true),
        (optional, false),
        ("--peer-secret-file member.secret", false),
    ] {
        for id in IDS {
            let arguments = format!(
                "--name etcd-{id} --data-dir {{data}} --initial-cluster {} --listen-peer-urls http://{{host}}:{{peer}} \
                 --listen-client-urls http://127.0.0.1:{{etcd}} {flags}",
                urls.join(",")
            );
            cluster.start(id, "quorate-etcd", &arguments);
        }
        network.record();
        let put = format!(r#"{{"key":"aw==","value":"{ENCODED_VALUE}"}}"#);
        for id in IDS {
            let address = ([127, 0, 0, 1], cluster.members.port(id, "etcd")).into();
            eventually_blocking("a put", || {
                let response = network.run_on(id as usize, || etcd(address, "kv/put", None, &put));
                matches!(response.unwrap(), Ok((200, _)))
            });
        }
        assert_eq!(cluster.has_leaked(), leaks, "{flags}");
    }
}
