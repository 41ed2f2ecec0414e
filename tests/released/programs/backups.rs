//! What operators do from outside: secrets at the clients' port, the admin client, a backup, and new clusters that begin with it.
//! `backups write FOLDER ENGINE` leaves a backup and the logs behind, and `backups read FOLDER WORDS...` opens both, with the words
//! that `write` has said. The logs lie on a file system that has an ID, as btrfs and ZFS do.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use quorate::admin::{AdminClient, NewCluster};
use quorate::backup::{BackupError, BackupInfo, RestoreListener, restore_backup};
use quorate::client::{ClientAccess, Permission, Remote, Secret};
use quorate::config::{ClientConfig, ClientListenerConfig, FileLogConfig};
use quorate::engine::Engine;
use quorate::local::LocalNetwork;
use quorate::machine::{Index, SessionId};
use quorate::runtime::SessionAnswer;
use quorate::storage::{SessionOp, StorageError};
use quorate::{
    ApplyContext, Client, ClientListener, Error, FileLog, MultiPaxos, Node, NodeId, Paxos,
    Queryable, Raft, StartError, StateMachine, snapshot_with_serde,
};
use quorate_storage_file::disk::{File, Folder, Lock, RealFolder, Volume};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Notes(Vec<String>);

impl StateMachine for Notes {
    type Command = String;
    type Response = u64;
    fn apply(&mut self, _: ApplyContext, note: String) -> u64 {
        self.0.push(note);
        self.0.len() as u64
    }
    snapshot_with_serde!();
}

impl Queryable for Notes {
    type Query = ();
    type Answer = String;
    fn query(&self, (): ()) -> String {
        self.0.join(" ")
    }
}

const ANY: &str = "127.0.0.1:0";
const OPERATOR: &[u8] = b"what only the operators know";
const SERVICE: &[u8] = b"what only the service knows";
const BACKED_UP: &str = "one two once";
const VOLUME: u64 = 7;

/// A folder on the file system with this ID. Its files keep their numbers wherever it is unpacked, as they do in a snapshot.
struct OnVolume(RealFolder, u64);

impl Folder for OnVolume {
    fn path(&self) -> &Path {
        self.0.path()
    }
    fn list(&self) -> io::Result<Vec<String>> {
        self.0.list()
    }
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.0.create(name)
    }
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.0.open(name)
    }
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.rename(from, to)
    }
    fn remove(&self, name: &str) -> io::Result<()> {
        self.0.remove(name)
    }
    fn sync(&self) -> io::Result<()> {
        self.0.sync()
    }
    fn folder(&self, name: &str) -> io::Result<Arc<dyn Folder>> {
        self.0.folder(name)
    }
    fn lock(&self, name: &str) -> io::Result<Option<Box<dyn Lock>>> {
        self.0.lock(name)
    }
    fn file_number(&self, _: &str) -> io::Result<Option<u128>> {
        Ok(Some(1 << 64 | 1))
    }
    fn volume(&self) -> io::Result<Volume> {
        let mut volume = Volume::default();
        volume.number = Some(self.1);
        Ok(volume)
    }
    fn random(&self) -> io::Result<u128> {
        self.0.random()
    }
}

fn open(folder: &Path, volume: u64) -> Result<FileLog, StorageError> {
    let folder = OnVolume(RealFolder::open(folder).expect("a folder"), volume);
    FileLog::open_in_with_config(
        Arc::new(folder),
        FileLogConfig::default().segment_bytes(16 << 10),
    )
}

fn start<E: Engine>(folder: &Path, volume: u64) -> Result<Vec<Node<Notes>>, StartError> {
    let network = LocalNetwork::new();
    let member = |id: u64| {
        let node = Node::builder("notes", id, 1..=3, Notes::default());
        let node = node.storage(open(&folder.join(id.to_string()), volume)?);
        node.transport(network.transport(id)).engine::<E>().start()
    };
    (1..=3).map(member).collect()
}

fn access() -> Outcome<ClientAccess> {
    let access = ClientAccess::default().secret(Permission::Administer, Secret::new(OPERATOR)?);
    Ok(access
        .secret(Permission::Write, Secret::new(SERVICE)?)
        .anonymous(Permission::Read))
}

async fn listen(node: &Node<Notes>) -> Outcome<ClientListener> {
    Ok(ClientListenerConfig::default().serve(
        TcpListener::bind(ANY).await?,
        node.clone(),
        access()?,
    )?)
}

fn admin(cluster: &str, address: SocketAddr, secret: &[u8]) -> Outcome<AdminClient> {
    Ok(AdminClient::remote(
        cluster,
        [address.to_string()],
        Some(Secret::new(secret)?),
    ))
}

/// The third note. However often it is proposed, it is written once.
async fn once(node: &Node<Notes>, session: SessionId) -> Outcome<()> {
    let op = SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 0,
    };
    let (_, answer) = node
        .propose_in_session(op, Bytes::from_static(b"\x04once"))
        .await?;
    assert_eq!(answer, SessionAnswer::Answered(Bytes::from_static(&[3])));
    Ok(())
}

/// Returns the words for `read`.
async fn write<E: Engine>(folder: &Path) -> Outcome<String> {
    let nodes = start::<E>(folder, VOLUME)?;
    let port = listen(&nodes[0]).await?;
    let members = [(1_u64, port.local_addr().to_string())];
    let service = Remote::members_with_secret("notes", members.clone(), Secret::new(SERVICE)?);
    let service = Client::<Notes>::with_config(service, ClientConfig::default());
    assert_eq!(service.execute(&"one".to_owned()).await?, 1);
    assert_eq!(service.execute(&"two".to_owned()).await?, 2);
    let open = SessionOp::Open {
        idle_max_ms: u64::MAX,
    };
    let (_, opened) = nodes[1].propose_in_session(open, Bytes::new()).await?;
    let SessionAnswer::Opened(session) = opened else {
        panic!("{opened:?}")
    };
    once(&nodes[1], session).await?;

    let stranger =
        Client::<Notes>::with_config(Remote::members("notes", members), ClientConfig::default());
    assert_eq!(stranger.query(&()).await?, BACKED_UP);
    let refused = stranger.execute(&"no".to_owned()).await;
    assert!(matches!(refused, Err(Error::Refused { .. })), "{refused:?}");
    let refused = admin("notes", port.local_addr(), SERVICE)?
        .backup(Vec::new())
        .await;
    assert!(matches!(refused, Err(Error::Refused { .. })), "{refused:?}");
    assert!(
        admin("notes", port.local_addr(), b"a guess that is wrong")?
            .members()
            .await
            .is_err()
    );

    let operator = admin("notes", port.local_addr(), OPERATOR)?;
    assert_eq!(operator.members().await?.voters().len(), 3);
    assert_eq!(operator.statuses().await.remove(0).1?.engine, E::NAME);
    assert!(operator.take_snapshot().await? > Index::ZERO && !operator.awaits_backup().await?);
    let mut file = tokio::fs::File::create(folder.join("backup")).await?;
    let info = operator.backup(&mut file).await?;
    file.sync_all().await?;
    assert_eq!(service.execute(&"later".to_owned()).await?, 4);
    for node in nodes {
        node.shutdown().await;
    }
    Ok(format!(
        "{} {} {} {}",
        E::NAME,
        info.checksum,
        session.index,
        session.offset
    ))
}

/// The logs go on where they were written, and not on a snapshot of their file system.
async fn go_on<E: Engine>(folder: &Path, session: SessionId, is_new: bool) -> Outcome<()> {
    let refused = start::<E>(folder, VOLUME + 1).map(drop);
    let is_refused = matches!(
        refused,
        Err(StartError::Storage(StorageError::Moved {
            property: "volume",
            ..
        }))
    );
    assert!(is_refused, "{refused:?}");
    let nodes = start::<E>(folder, VOLUME)?;
    once(&nodes[2], session).await?;
    for node in &nodes {
        assert_eq!(
            node.read(|notes| notes.query(())).await?,
            format!("{BACKED_UP} later")
        );
    }
    let leader = nodes[0].wait_for_leader().await?;
    let leader = nodes.iter().find(|node| node.id() == leader);
    let port = listen(leader.ok_or("the leader is no member")?).await?;
    by_hand(port.local_addr(), "notes", is_new).await
}

/// A cluster that has begun with the backup has its state and its sessions.
async fn begun<E: Engine>(folder: &Path, notes: Notes, session: SessionId) -> Outcome<Node<Notes>> {
    let node = Node::builder("notes-2", 1, [1], notes).storage(open(folder, VOLUME)?);
    let node = node
        .transport(LocalNetwork::new().transport(1))
        .engine::<E>()
        .start()?;
    once(&node, session).await?;
    assert_eq!(node.read(|notes| notes.query(())).await?, BACKED_UP);
    assert_eq!(node.propose("anew".to_owned()).await?, 4);
    Ok(node)
}

async fn read<E: Engine>(
    folder: &Path,
    checksum: u32,
    session: SessionId,
    is_new: bool,
) -> Outcome<()> {
    let backup = std::fs::read(folder.join("backup"))?;
    let info = BackupInfo::read(&*backup).await?;
    assert_eq!(
        (info.cluster.as_str(), &*info.engine, info.checksum),
        ("notes", E::NAME.0, checksum)
    );
    assert!(
        info.index > session.index && info.membership.voters().len() == 3,
        "{info}"
    );
    let cut = BackupInfo::read(&backup[..backup.len() - 1]).await;
    assert!(matches!(cut, Err(BackupError::CutOff { .. })), "{cut:?}");

    // From its file, on the same engine.
    let (here, file) = (
        folder.join("restored"),
        tokio::fs::File::open(folder.join("backup")).await?,
    );
    let new = NewCluster {
        name: "notes-2".to_owned(),
        members: vec![NodeId(1)],
    };
    let to = (NodeId(1), open(&here, VOLUME)?);
    let notes = restore_backup::<E, _>("notes", file, &new, to, Notes::default()).await?;
    begun::<E>(&here, notes, session).await?;

    // Sent by an operator, on Raft whatever the engine was.
    let (there, waiting) = (
        folder.join("sent"),
        RestoreListener::open(ANY, "notes-2", access()?).await?,
    );
    let operator = admin("notes-2", waiting.local_addr(), OPERATOR)?;
    let beginning =
        waiting.begin::<Raft, _, _>("notes", [1], 1, || open(&there, VOLUME), Notes::default);
    let sending = async {
        assert_eq!(operator.awaits_backup().await, Ok(true));
        assert_eq!(operator.restore(&*backup).await, Ok(()));
    };
    let (notes, ()) = tokio::join!(beginning, sending);
    let node = begun::<Raft>(&there, notes, session).await?;
    let port = listen(&node).await?;
    by_hand(port.local_addr(), "notes-2", true).await?;
    go_on::<E>(folder, session, is_new).await
}

/// An operator's program of the version that first spoke `qrclnt02` takes a backup, byte for byte.
/// A cluster that `is_new`, because no release has run it, refuses that handshake.
async fn by_hand(address: SocketAddr, cluster: &str, is_new: bool) -> Outcome<()> {
    let mut stream = TcpStream::connect(address).await?;
    let name = [&[cluster.len() as u8], cluster.as_bytes()].concat();
    let (hello, mut challenge) = ([&b"qrclnt02"[..], &name, &[9; 16]].concat(), [0; 17]);
    stream.write_all(&hello).await?;
    stream.read_exact(&mut challenge).await?;
    assert_eq!(challenge[0], 2);
    let proof = |side: &str| {
        let mut mac = Hmac::<Sha256>::new_from_slice(OPERATOR).expect("a key has any length");
        mac.update(format!("quorate proof of the {side}").as_bytes());
        for message in [&hello[..], &challenge] {
            mac.update(&(message.len() as u64).to_le_bytes());
            mac.update(message);
        }
        mac.finalize().into_bytes().to_vec()
    };
    let mut welcome = [0; 33];
    stream
        .write_all(&[vec![1], proof("caller")].concat())
        .await?;
    stream.read_exact(&mut welcome).await?;
    if is_new {
        assert_eq!(
            (welcome[0], &welcome[3..]),
            (1, &b"the client runs quorate 0.1.3,"[..])
        );
        return Ok(());
    }
    assert_eq!(welcome[..], [vec![0], proof("called")].concat());

    // Request 5: administration, back up, no node.
    let call = [&5_u64.to_le_bytes()[..], &[4, 10, 0], &[0; 8]].concat();
    let header = [call.len() as u32, crc32c::crc32c(&call)]
        .map(u32::to_le_bytes)
        .concat();
    stream.write_all(&[header, call].concat()).await?;
    let mut backup = Vec::new();
    loop {
        let mut frame = vec![0; stream.read_u32_le().await? as usize];
        let checksum = stream.read_u32_le().await?;
        stream.read_exact(&mut frame).await?;
        assert_eq!(
            (checksum, &frame[..8]),
            (crc32c::crc32c(&frame), &5_u64.to_le_bytes()[..])
        );
        match &frame[8..] {
            [5, piece @ ..] => backup.extend(piece),
            // The leader, if the engine has one, and the empty answer.
            [3, 1, 1..=3, 0, 0, 0, 0, 0, 0, 0, 5] | [3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 5] => break,
            other => panic!("{other:?}"),
        }
    }
    assert_eq!(BackupInfo::read(&*backup).await?.cluster.as_str(), cluster);
    Ok(())
}

async fn read_with(folder: &Path, words: &[&str], is_new: bool) -> Outcome<()> {
    let [engine, checksum, index, offset] = words else {
        return Err("say what `write` has said".into());
    };
    let session = SessionId {
        index: Index(index.parse()?),
        offset: offset.parse()?,
    };
    match *engine {
        "raft" => read::<Raft>(folder, checksum.parse()?, session, is_new).await,
        "multi-paxos" => read::<MultiPaxos>(folder, checksum.parse()?, session, is_new).await,
        _ => read::<Paxos>(folder, checksum.parse()?, session, is_new).await,
    }
}

async fn run(words: &[&str]) -> Outcome<()> {
    match words {
        ["write", folder, "raft"] => println!("{}", write::<Raft>(folder.as_ref()).await?),
        ["write", folder, "multi-paxos"] => {
            println!("{}", write::<MultiPaxos>(folder.as_ref()).await?)
        }
        ["write", folder, _] => println!("{}", write::<Paxos>(folder.as_ref()).await?),
        ["read", folder, said @ ..] => read_with(folder.as_ref(), said, false).await?,
        _ => {
            let folder = tempfile::tempdir()?;
            let said = write::<Raft>(folder.path()).await?;
            read_with(folder.path(), &said.split(' ').collect::<Vec<_>>(), true).await?;
        }
    }
    Ok(())
}

#[tokio::main]
pub async fn main() -> Outcome<()> {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    tokio::time::timeout(Duration::from_secs(120), run(&words)).await?
}
