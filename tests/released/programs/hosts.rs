//! Hosts: groups that share a folder and a port. `hosts write FOLDER` leaves data behind, `hosts read FOLDER` opens it in another place.

use std::error::Error;
use std::ops::RangeInclusive;
use std::path::Path;

use quorate::admin::AdminClient;
use quorate::client::{ClientAccess, InProcess};
use quorate::config::{ClientConfig, ClientListenerConfig, FileLogConfig};
use quorate::host::{GroupId, SharedFileLog};
use quorate::local::LocalNetwork;
use quorate::{
    ApplyContext, Client, Host, Node, Queryable, Raft, StateMachine, snapshot_with_serde,
};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

type Fallible<T = ()> = Result<T, Box<dyn Error>>;

/// Counts the bytes of its commands.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Length(usize);

impl StateMachine for Length {
    type Command = String;
    type Response = usize;

    fn apply(&mut self, _: ApplyContext, text: String) -> usize {
        self.0 += text.len();
        self.0
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Length {
    type Query = ();
    type Answer = usize;

    fn query(&self, (): ()) -> usize {
        self.0
    }
}

fn start(folder: &Path, ids: RangeInclusive<u64>) -> Fallible<Vec<Host<Raft>>> {
    let config = FileLogConfig::default()
        .segment_bytes(64 << 10)
        .shared_segments_max(2);
    let (network, mut hosts) = (LocalNetwork::new(), Vec::new());
    for id in ids {
        let logs = SharedFileLog::open_with_config(
            folder.join(id.to_string()),
            config.files_renumbered(true),
        )?;
        hosts.push(
            Host::builder("hosts", id)
                .storage(logs)
                .transport(network.transport(id))
                .engine::<Raft>()
                .start()?,
        );
    }
    Ok(hosts)
}

async fn group(hosts: &[Host<Raft>], group: u32) -> Fallible<(Vec<Node<Length>>, Client<Length>)> {
    let mut nodes = Vec::new();
    for host in hosts {
        nodes.push(
            host.group(group, hosts.iter().map(Host::id), Length::default())
                .start()?,
        );
    }
    let client = Client::with_config(InProcess::members(nodes.clone()), ClientConfig::default());
    client.query(&()).await?;
    Ok((nodes, client))
}

async fn stop(hosts: Vec<Host<Raft>>) {
    for host in hosts {
        host.shutdown().await;
    }
}

/// Group 0 and 1 are idle, 2 is removed, 3 is removed and created again, and 4 fills segments and takes snapshots.
async fn write(folder: &Path) -> Fallible {
    let hosts = start(folder, 1..=3)?;
    for number in 0..4 {
        let (nodes, client) = group(&hosts, number).await?;
        client.execute(&"x".repeat(10 + number as usize)).await?;
        for (host, node) in hosts.iter().zip(nodes) {
            if number >= 2 {
                host.remove(number).await?;
            }
            node.shutdown().await;
        }
    }
    let (_nodes, again) = group(&hosts, 3).await?;
    again.execute(&"new".to_owned()).await?;
    let (_nodes, busy) = group(&hosts, 4).await?;
    for _ in 0..100 {
        busy.execute(&"y".repeat(4000)).await?;
    }
    stop(hosts).await;
    Ok(())
}

async fn read(folder: &Path) -> Fallible {
    let hosts = start(folder, 1..=3)?;
    assert!(
        hosts
            .iter()
            .all(|host| host.groups() == [0, 1, 3, 4].map(GroupId))
    );
    let socket = TcpListener::bind("127.0.0.1:0").await?;
    let listener =
        ClientListenerConfig::default().serve_host(socket, &hosts[0], ClientAccess::default())?;
    let (address, mut running) = (listener.local_addr().to_string(), Vec::new());
    for (number, length) in [(0, 10), (1, 11), (3, 3), (4, 400_000)] {
        let (nodes, _) = group(&hosts, number).await?;
        listener.add_group(nodes[0].clone())?;
        let client = Client::<Length>::of_group(
            "hosts",
            number,
            [(1_u64, &address)],
            ClientConfig::default(),
        );
        assert_eq!(client.execute(&"z".to_owned()).await?, length + 1);
        running.push(nodes);
    }
    let admin = AdminClient::remote("hosts", [&address], None);
    assert_eq!(admin.groups().await.remove(0).1?.len(), 4);
    assert_eq!(admin.in_group(3).members().await?.voters().len(), 3);
    assert_eq!(
        (greet(&address, 3).await?, greet(&address, 2).await?),
        (0, 1)
    );
    stop(hosts).await;
    Ok(())
}

/// Speaks `qrclnt03` byte for byte, without a secret. Returns 0 if it is accepted, 1 if refused.
async fn greet(address: &str, group: u8) -> Fallible<u8> {
    let mut stream = TcpStream::connect(address).await?;
    stream
        .write_all(&[&b"qrclnt03\x05hosts"[..], &[group, 0, 0, 0], &[7; 16]].concat())
        .await?;
    let mut challenge = [0; 17];
    stream.read_exact(&mut challenge).await?;
    assert_eq!(challenge[0], 2);
    stream.write_u8(0).await?;
    Ok(stream.read_u8().await?)
}

#[tokio::main]
pub async fn main() -> Fallible {
    let words: Vec<String> = std::env::args().skip(1).collect();
    match &words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["write", folder] => write(Path::new(folder)).await,
        ["read", folder] => read(Path::new(folder)).await,
        _ => {
            let folder = tempfile::tempdir()?;
            write(folder.path()).await?;
            read(folder.path()).await
        }
    }
}
