//! A service with a consensus group for each tenant. All groups of a machine share a directory, a
//! port for peers and a port for clients. Here three machines share a process. `quorate groups`
//! lists the tenants, and `quorate --group 7 status` shows tenant 7.

use std::error::Error;
use std::path::Path;

use quorate::client::ClientAccess;
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::host::{GroupId, SharedFileLog};
use quorate::{ApplyContext, Client, ClientListener};
use quorate::{Host, Queryable, StateMachine, Tcp, snapshot_with_serde};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

/// Raft, unless this crate has the feature `multi-paxos` or `paxos` enabled.
type Engine = quorate::engine_by_feature!();

type Fallible<T> = Result<T, Box<dyn Error>>;

/// The total usage of a tenant.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Usage(u64);

impl StateMachine for Usage {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _at: ApplyContext, used: u64) {
        self.0 = self.0.saturating_add(used);
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Usage {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// Starts or restarts a tenant's replica on a machine. A new group bootstraps once all three
/// machines have started their replicas.
fn serve(host: &Host<Engine>, listener: &ClientListener, tenant: GroupId) -> Fallible<()> {
    Ok(listener.add_group(host.group(tenant, 1..=3, Usage::default()).start()?)?)
}

/// Starts three machines, each with the tenants in its directory.
async fn start(directory: &Path) -> Fallible<Vec<(Host<Engine>, ClientListener)>> {
    let any_port = "127.0.0.1:0";
    let sockets = [
        (1, Tcp::listen(any_port).await?),
        (2, Tcp::listen(any_port).await?),
        (3, Tcp::listen(any_port).await?),
    ];
    let peers: Vec<_> = sockets
        .iter()
        .map(|(id, socket)| (*id, socket.local_addr()))
        .collect();
    let mut machines = Vec::new();
    for (id, socket) in sockets {
        let logs = SharedFileLog::open(directory.join(format!("host-{id}")))?;
        let host = Host::builder("usage", id)
            .engine::<Engine>()
            .storage(logs)
            .transport(socket.with_peers(id, &peers))
            .start()?;
        let clients = TcpListener::bind(any_port).await?;
        let access = ClientAccess::default();
        let listener = ClientListenerConfig::default().serve_host(clients, &host, access)?;
        host.groups()
            .into_iter()
            .try_for_each(|tenant| serve(&host, &listener, tenant))?;
        machines.push((host, listener));
    }
    Ok(machines)
}

fn client(machines: &[(Host<Engine>, ClientListener)], tenant: u32) -> Client<Usage> {
    let addresses = machines
        .iter()
        .map(|(host, listener)| (host.id(), listener.local_addr().to_string()));
    Client::of_group("usage", tenant, addresses, ClientConfig::default())
}

#[tokio::main]
async fn main() -> Fallible<()> {
    let directory = tempfile::tempdir()?;
    let machines = start(directory.path()).await?;
    for tenant in 1..=20 {
        machines
            .iter()
            .try_for_each(|(host, listener)| serve(host, listener, GroupId(tenant)))?;
    }
    for tenant in 1..=20 {
        client(&machines, tenant)
            .execute(&u64::from(100 * tenant))
            .await?;
    }
    for (host, listener) in machines {
        listener.remove_group(13); // tenant 13 leaves, and its data is deleted
        host.remove(13).await?;
        host.shutdown().await;
        listener.close().await;
    }

    let machines = start(directory.path()).await?;
    let tenants = machines[0].0.groups().len();
    let used = client(&machines, 7).query(&()).await?;
    println!("after a restart there are {tenants} tenants, and tenant 7 has used {used}");
    assert_eq!((tenants, used), (19, 700));
    Ok(())
}

#[test]
fn tenants_after_restart_keep_separate_state() -> Fallible<()> {
    main()
}
