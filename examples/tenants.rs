//! A service with a group for each tenant. However many there are, a machine has one folder, one port for the other hosts, and one for
//! clients. Here three machines share a process. `quorate groups` lists the tenants; `quorate --group 7 status` shows one.

use std::error::Error;
use std::path::Path;

use quorate::{ApplyContext, Client, ClientAccess, ClientConfig, ClientListener, ClientListenerConfig};
use quorate::{GroupId, Host, Queryable, SharedFileLog, StateMachine, Tcp, snapshot_with_serde};
use serde::{Deserialize, Serialize};

type Fallible<T> = Result<T, Box<dyn Error>>;

/// How much one tenant has used.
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

/// Starts a tenant's replica, old or new. A new group begins once all three machines have done this.
fn serve((host, port): &(Host, ClientListener), tenant: GroupId) -> Fallible<()> {
    Ok(port.add_group(host.group(tenant, 1..=3, Usage::default()).start()?)?)
}

/// Starts three machines, each with the tenants that its folder holds.
async fn start(folder: &Path) -> Fallible<Vec<(Host, ClientListener)>> {
    let any = "127.0.0.1:0";
    let sockets = [(1, Tcp::listen(any).await?), (2, Tcp::listen(any).await?), (3, Tcp::listen(any).await?)];
    let peers: Vec<_> = sockets.iter().map(|(id, socket)| (*id, socket.local_addr())).collect();
    let mut machines = Vec::new();
    for (id, socket) in sockets {
        let logs = SharedFileLog::open(folder.join(format!("host-{id}")))?;
        let host =
            Host::builder("usage", id).storage(logs).transport(socket.with_peers(id, &peers)).start()?;
        let port = ClientListenerConfig::default().open_on_host(any, &host, ClientAccess::default()).await?;
        let machine = (host, port);
        machine.0.groups().into_iter().try_for_each(|tenant| serve(&machine, tenant))?;
        machines.push(machine);
    }
    Ok(machines)
}

fn client(machines: &[(Host, ClientListener)], tenant: u32) -> Client<Usage> {
    let ports = machines.iter().map(|(host, port)| (host.id(), port.local_addr().to_string()));
    Client::of_group("usage", tenant, ports, ClientConfig::default())
}

#[tokio::main]
async fn main() -> Fallible<()> {
    let folder = tempfile::tempdir()?;
    let machines = start(folder.path()).await?;
    for tenant in 1..=20 {
        machines.iter().try_for_each(|machine| serve(machine, GroupId(tenant)))?;
    }
    for tenant in 1..=20 {
        client(&machines, tenant).execute(&u64::from(100 * tenant)).await?;
    }
    for (host, port) in machines {
        port.remove_group(13); // this tenant leaves, and its data goes
        host.remove(13).await?;
        host.shutdown().await;
    }

    let machines = start(folder.path()).await?;
    let (tenants, used) = (machines[0].0.groups().len(), client(&machines, 7).query(&()).await?);
    println!("after a restart there are {tenants} tenants, and tenant 7 has used {used}");
    assert_eq!((tenants, used), (19, 700));
    Ok(())
}

#[test]
fn tenants_are_apart_and_outlive_a_restart() -> Fallible<()> {
    main()
}
