//! A service to operate with `quorate`: a counter on nodes of this machine, with authentication, a
//! status page, and a restore over the network. It has its own `main`; most services use
//! `quorate-service` instead.
//!
//! `service CLUSTER ID` starts an initial member, `service CLUSTER ID join` a node that waits to be
//! added, and `service CLUSTER ID restore OLD` bootstraps the cluster from a backup of the cluster
//! `OLD`.

use std::env::{args, var};
use std::error::Error;

use quorate::backup::RestoreListener;
use quorate::client::{ClientAccess, Permission, Secret};
use quorate::config::ClientListenerConfig;
use quorate::offline::{NewMember, restore_upload};
use quorate::{
    ApplyContext, FileLog, Node, NodeId, Queryable, Raft, StateMachine, Tcp, snapshot_with_serde,
};
use quorate_status_page::{PagePassword, StatusPageConfig};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
        self.0 = self.0.saturating_add(add);
        self.0
    }

    snapshot_with_serde!();
}

impl Queryable for Counter {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let words: Vec<String> = args().skip(1).collect();
    let [cluster, id, mode @ ..] = &words[..] else {
        return Err("usage: service CLUSTER ID [join | restore OLD]".into());
    };
    let id: u64 = id.parse()?;
    let first_port: u64 = var("PORT").map_or(Ok(7000), |port| port.parse())?;
    let [peers, clients, pages] =
        [0, 10, 20].map(|offset| move |id| format!("127.0.0.1:{}", first_port + offset + id));
    let access = ClientAccess::default()
        .secret(Permission::Write, Secret::from_file("service.secret")?)
        .secret(
            Permission::Administer,
            Secret::from_file("operator.secret")?,
        );
    // Keep this secret from clients: with it they could pose as a member and write anything.
    let peer_secret = Secret::from_file("members.secret")?;
    let password = PagePassword::from_file("page.secret")?;
    let data = format!("{cluster}/{id}");
    let mut state = Counter::default();
    if let [_, old] = mode {
        let listener = RestoreListener::open(clients(id), cluster, access.clone()).await?;
        let member = NewMember::new(cluster, NodeId(id), [1, 2, 3].map(NodeId), &data);
        state = restore_upload::<Raft, _>(listener, old, &member, Counter::default).await?;
    }
    let builder = Node::builder(cluster, id, [1, 2, 3], state)
        .engine::<Raft>()
        .storage(FileLog::open(&data)?)
        .transport(
            Tcp::bind(id, &[1, 2, 3, 4, 5].map(|id| (id, peers(id))))
                .await?
                .with_secret(peer_secret),
        );
    let node = if mode == ["join"] {
        builder.join().start()?
    } else {
        builder.start()?
    };
    let socket = TcpListener::bind(clients(id)).await?;
    let _listener = ClientListenerConfig::default().serve(socket, node.clone(), access)?;
    let page = StatusPageConfig::default().admin_command(Some("quorate".to_owned()));
    let _page = page
        .password(Some(password))
        .open(pages(id), node.clone())
        .await?;
    let mut terminate = signal(SignalKind::terminate())?;
    // Transfers leadership on shutdown. If the node fails, the process exits with an error and a
    // supervisor restarts it.
    Ok(node.run_until(terminate.recv()).await?)
}
