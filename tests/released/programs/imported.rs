//! A cluster that begins with data from another system, on hosts whose certificates name no node, with a task that the service cannot do
//! without.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use async_trait::async_trait;
use quorate::{
    ApplyContext, ClusterName, FileLog, NewCluster, Node, NodeId, Raft, Resolver, StateMachine, Tcp, Tls,
    restore_backup, snapshot_with_serde, write_backup,
};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;
    fn apply(&mut self, _: ApplyContext, add: u64) -> u64 {
        self.0 += add;
        self.0
    }
    snapshot_with_serde!(nonblocking);
}

/// Every host is this machine.
#[derive(Debug)]
struct Loopback;

#[async_trait]
impl Resolver for Loopback {
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let port = address.rsplit(':').next().and_then(|port| port.parse().ok());
        Ok(vec![SocketAddr::from(([127, 0, 0, 1], port.ok_or(io::ErrorKind::InvalidInput)?))])
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut backup = Vec::new();
    write_backup(ClusterName::new("elsewhere").expect("a name"), &Counter(40), &mut backup)?;

    // Nodes 1 and 2 run on the hosts that the certificates 3 and 4 are for.
    let programs = std::env::var_os("RELEASED_PROGRAMS").expect("the folder that this program stands in");
    let file = |name: String| PathBuf::from(&programs).join("certificates").join(name);
    let listeners = [Tcp::listen("127.0.0.1:0").await?, Tcp::listen("127.0.0.1:0").await?];
    let peers = [1_u64, 2].map(|id| {
        (id, format!("node-{}.released.quorate:{}", id + 2, listeners[id as usize - 1].local_addr().port()))
    });
    let new = NewCluster { name: "imported".to_owned(), members: vec![NodeId(1), NodeId(2)] };
    let (folder, mut nodes) = (tempfile::tempdir()?, Vec::new());
    for (id, listener) in (1..).zip(listeners) {
        let log = || FileLog::open(folder.path().join(format!("{id}")));
        let (from, to) = (io::Cursor::new(backup.clone()), (NodeId(id), log()?));
        let counter = restore_backup::<Raft, _>("elsewhere", from, &new, to, Counter::default()).await?;
        let [own, key] = ["pem", "key"].map(|ending| file(format!("node-{}.{ending}", id + 2)));
        let tls = Tls::from_files(own, key, file("authority.pem".to_owned()))?.naming_hosts();
        let tcp = listener.with_peers(id, peers.to_vec()).with_tls(&tls).with_resolver(Loopback);
        let node = Node::builder("imported", id, [1, 2], counter).storage(log()?);
        nodes.push(node.transport(tcp).engine::<Raft>().start()?);
    }
    assert_eq!(nodes[0].propose(2).await?, 42);

    nodes[0].supervise("a task that ends", async {}).await;
    assert_eq!(nodes[1].read(|counter| counter.0).await?, 42);
    tokio::spawn(nodes[0].supervise("the janitor", async { panic!("on purpose") }));
    nodes[1].fail("the mail server is gone".to_owned());
    for (node, cause) in nodes.iter().zip(["the janitor panicked: on purpose", "the mail server is gone"]) {
        let ended = node.run_until(std::future::pending::<()>()).await.expect_err("the node has failed");
        assert!(ended.to_string().contains(cause), "{ended}");
    }
    Ok(())
}
