//! Backup and restore through the client listener.

use quorate::admin::{AdminClient, NewCluster};
use quorate::backup::{BackupInfo, RestoreListener, restore_backup};
use quorate::client::{ClientAccess, Permission};
use quorate::config::ClientListenerConfig;
use quorate::engine::Engine;
use quorate::{
    ApplyContext, ClientListener, FileLog, Node, NodeId, Queryable, StateMachine,
    snapshot_with_serde,
};
use quorate_tests::{ClusterSetup, lone_node};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, copy, duplex};
use tokio::join;
use tokio::net::{TcpListener, TcpStream};

/// A text that each command extends by a number of letters.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Text(String);

impl StateMachine for Text {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, at: ApplyContext, letters: u64) -> u64 {
        let letter = char::from(b'a' + (at.index.0 % 26) as u8);
        self.0
            .push_str(&letter.to_string().repeat(letters as usize));
        self.0.len() as u64
    }

    snapshot_with_serde!();
}

impl Queryable for Text {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0.len() as u64
    }
}

const ANY: &str = "127.0.0.1:0";
/// The size of the state, which far exceeds all buffers between the node and the reader.
const LETTERS: u64 = 24 << 20;

fn operators() -> ClientAccess {
    ClientAccess::default().anonymous(Permission::Administer)
}

fn admin(address: impl ToString) -> AdminClient {
    AdminClient::remote("", [address.to_string()], None)
}

/// Starts three members with a large state, and a client listener on the first member.
async fn cluster<E: Engine>() -> ([Node<Text>; 3], ClientListener) {
    let nodes = ClusterSetup::<E>::new("texts", 1..=3)
        .start(Text::default)
        .into_nodes();
    nodes[0].propose(LETTERS).await.unwrap();
    let listener = ClientListenerConfig::default().serve(
        TcpListener::bind(ANY).await.unwrap(),
        nodes[0].clone(),
        operators(),
    );
    (nodes, listener.unwrap())
}

pub(crate) async fn slow_backup_blocks_no_request_and_restores<E: Engine>() {
    let (nodes, listener) = cluster::<E>().await;
    let operator = admin(listener.local_addr());
    let (to, mut from) = duplex(1 << 10);
    let mut expected_bytes = 0;
    let backing_up = operator.backup_with(to, false, |info| expected_bytes = info.state_bytes);
    let others = async {
        let mut backup = vec![0; 1000];
        from.read_exact(&mut backup).await.unwrap();
        // The backup is blocked on its reader. Other requests are served, and their writes are not
        // in the backup.
        assert_eq!(operator.members().await.unwrap().voters().len(), 3);
        nodes[1].propose(1).await.unwrap();
        operator.take_snapshot().await.unwrap();
        from.read_to_end(&mut backup).await.unwrap();
        backup
    };
    let (info, backup) = join!(backing_up, others);
    let info = info.unwrap();
    assert_eq!((info.cluster.as_str(), &*info.engine), ("texts", E::NAME.0));
    assert!(
        expected_bytes == info.state_bytes && expected_bytes > LETTERS,
        "{expected_bytes}"
    );
    assert_eq!(BackupInfo::read(&*backup).await.unwrap(), info);
    let refused = operator.restore(&*backup).await.unwrap_err().to_string();
    assert!(refused.contains("this node runs already"), "{refused}");

    let directory = tempfile::tempdir().unwrap();
    let new = NewCluster {
        name: "texts-2".to_owned(),
        members: vec![NodeId(1)],
    };
    let waiting = RestoreListener::open(ANY, &new.name, operators())
        .await
        .unwrap();
    let address = waiting.local_addr();
    let operator = admin(address);
    let restoring = waiting.restore(async |backup| {
        let log = FileLog::open(directory.path())?;
        restore_backup::<E, _>("texts", backup, &new, (NodeId(1), log), Text::default()).await
    });
    let sending = async {
        let refused = operator.members().await.unwrap_err().to_string();
        assert!(
            refused.contains("waits for a backup to restore"),
            "{refused}"
        );
        for (sent, words) in [
            (&backup[..backup.len() / 2], "is cut off after"),
            (&[&backup[..], b"x"].concat(), "something else follows"),
            (b"a letter", "this is not a backup"),
        ] {
            let refused = operator.restore(sent).await.unwrap_err().to_string();
            assert!(refused.contains(words), "{refused:?} lacks {words:?}");
        }
        operator.restore(&*backup).await.unwrap();
    };
    let (restored, ()) = join!(restoring, sending);
    TcpListener::bind(address)
        .await
        .expect("the node may listen there at once");
    assert_eq!(restored.0.len() as u64, LETTERS);
    let node = lone_node("texts-2", restored).storage(FileLog::open(directory.path()).unwrap());
    let node = node.engine::<E>().start().unwrap();
    assert_eq!(node.propose(1).await, Ok(LETTERS + 1));
}

pub(crate) async fn backup_over_broken_connection_fails<E: Engine>() {
    let (nodes, listener) = cluster::<E>().await;
    let relay = TcpListener::bind(ANY).await.unwrap();
    let address = relay.local_addr().unwrap();
    let relaying = async {
        let (client, _) = relay.accept().await.unwrap();
        let member = TcpStream::connect(listener.local_addr()).await.unwrap();
        let (mut from_client, mut to_client) = client.into_split();
        let (from_member, mut to_member) = member.into_split();
        let mut from_member = from_member.take(1 << 20);
        tokio::select! {
            _ = copy(&mut from_client, &mut to_member) => {}
            _ = copy(&mut from_member, &mut to_client) => {}
        }
    };
    let mut file = Vec::new();
    let operator = admin(address);
    let (broken, ()) = join!(operator.backup(&mut file), relaying);
    let broken = broken.unwrap_err().to_string();
    assert!(
        broken.contains("broke after") && broken.contains("back up again"),
        "{broken}"
    );
    assert!(
        BackupInfo::read(&*file)
            .await
            .unwrap_err()
            .to_string()
            .contains("is cut off after")
    );

    // Backup and restore require the permission `Administer`.
    let access = ClientAccess::default().anonymous(Permission::Write);
    let open = ClientListenerConfig::default().serve(
        TcpListener::bind(ANY).await.unwrap(),
        nodes[1].clone(),
        access.clone(),
    );
    let refused = admin(open.unwrap().local_addr())
        .backup(&mut file)
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("may write, not administer"), "{refused}");
    let waiting = RestoreListener::open(ANY, "texts-2", access).await.unwrap();
    let refused = admin(waiting.local_addr())
        .restore(&b""[..])
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("may write, not administer"), "{refused}");
}
