//! One client has thousands of commands in flight on a node.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::mpsc;
use std::time::Duration;

use bytes::BytesMut;
use quorate::client::ClientCredentials;
use quorate::config::{ApplyOn, ClientConfig, ClientListenerConfig, NodeConfig};
use quorate::machine::{Index, Payload};
use quorate::{ApplyContext, Client, Queryable, ReadLevel, StateMachine, snapshot_with_serde};
use quorate_tests::lone_node;
use quorate_tests::wait::eventually;
use serde::{Deserialize, Deserializer, Serialize};
use tokio::task::JoinSet;

const COMMANDS: usize = 4096;

/// Number of times that `Add(1)` was decoded. A node decodes a command when it admits it.
static DECODED: AtomicUsize = AtomicUsize::new(0);

#[derive(Serialize)]
#[serde(transparent)]
struct Add(u64);

impl<'de> Deserialize<'de> for Add {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let amount = u64::deserialize(input)?;
        DECODED.fetch_add(usize::from(amount == 1), SeqCst);
        Ok(Self(amount))
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = Add;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, Add(amount): Add) -> u64 {
        self.0 += amount;
        self.0
    }

    snapshot_with_serde!();
}

impl Queryable for Sum {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

/// Spawns a task for each of [`COMMANDS`] commands that add `amount`.
fn execute_all(client: &Client<Sum>, amount: u64) -> JoinSet<u64> {
    let execute = |client: Client<Sum>| async move { client.execute(&Add(amount)).await.unwrap() };
    (0..COMMANDS).map(|_| execute(client.clone())).collect()
}

#[tokio::test]
async fn client_has_4096_commands_in_flight_on_node() {
    let config = NodeConfig::default().apply_on(Some(ApplyOn::Thread));
    let node = lone_node("sums", Sum(0)).config(config).start().unwrap();
    let listener = ClientListenerConfig::default().open("127.0.0.1:0", node.clone());
    let listener = listener.await.unwrap();
    let address = [listener.local_addr().to_string()];
    let credentials = ClientCredentials::default();
    // On a busy machine, the client would otherwise send fewer commands to meet its timeout.
    let patient = ClientConfig::default().attempt_timeout(Duration::from_hours(1));
    let client = Client::connect("sums", address, credentials, patient);
    // The client learns that the responses are small, and then opens all its sessions.
    for _ in 0..2 {
        execute_all(&client, 0).join_all().await;
    }

    DECODED.store(0, SeqCst);
    Add(1).encode(&mut BytesMut::new()).unwrap();
    assert_eq!(DECODED.load(SeqCst), 0, "the client's encoding counts too");
    let (release, released) = mpsc::channel::<()>();
    let blocking = node.read_at(ReadLevel::AtLeast(Index::ZERO), move |_| released.recv());
    let commands = execute_all(&client, 1);
    let are_admitted = async || DECODED.load(SeqCst) >= COMMANDS;
    eventually("the node has admitted all commands", are_admitted).await;
    release.send(()).unwrap();
    blocking.await.unwrap().unwrap();
    let mut sums = commands.join_all().await;
    sums.sort_unstable();
    assert!(sums.into_iter().eq(1..=COMMANDS as u64));
}
