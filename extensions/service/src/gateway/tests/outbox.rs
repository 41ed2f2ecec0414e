//! A service that does not declare the acknowledgement of its outbox internal.

use axum::Router;
use quorate::client::{ClientAccess, InProcess};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::disk::DiskError;
use quorate::local::cluster_with_config;
use quorate::outbox::{Outbox, OutboxQueue};
use quorate::{ApplyContext, Client, Error, Queryable, Raft, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};
use tokio::net::{TcpListener, TcpStream};

use super::fixture::{exchange, patient, request};
use crate::gateway::Gateway;

#[derive(Clone, Default, Serialize, Deserialize)]
struct Mails(OutboxQueue<()>);

#[derive(Debug, Serialize, Deserialize)]
enum Command {
    Send,
    Delivered(u64),
}

impl StateMachine for Mails {
    type Command = Command;
    /// The number of events in the outbox.
    type Response = usize;

    fn apply(&mut self, _: ApplyContext, command: Command) -> usize {
        match command {
            Command::Send => self.0.push(()),
            Command::Delivered(sequence) => self.0.remove_upto(sequence),
        }
        self.0.len()
    }

    snapshot_with_serde!(nonblocking);
}

impl Queryable for Mails {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

impl Outbox<Command> for Mails {
    type Event = ();

    fn pending(&self, count_max: usize) -> Result<Vec<(u64, ())>, DiskError> {
        Ok(self.0.pending(count_max))
    }

    fn acknowledge(sequence: u64) -> Command {
        Command::Delivered(sequence)
    }
}

#[tokio::test]
async fn acknowledgement_is_refused_on_gateway() {
    let [node] = cluster_with_config::<Raft, _, 1>(Mails::default, &patient()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let access = ClientAccess::default();
    let limits = ClientListenerConfig::default();
    let gateway = Gateway::serve(listener, node, access, limits, Router::new(), Vec::new());
    let gateway = gateway.unwrap();
    let send = async |body| {
        let socket = TcpStream::connect(gateway.local_addr()).await.unwrap();
        exchange(socket, &request("POST /v1/commands", "", body)).await
    };
    assert_eq!(send(r#""Send""#).await.json["response"], 1);
    let forged = send(r#"{"Delivered":999}"#).await;
    assert_eq!(forged.refusal(), (403, "internal_command"));
    assert_eq!(send(r#""Send""#).await.json["response"], 2);
}

#[tokio::test]
async fn acknowledgement_is_refused_from_client_but_not_from_node() {
    let [node] = cluster_with_config::<Raft, _, 1>(Mails::default, &patient()).unwrap();
    let members = InProcess::members([node.clone()]);
    let client = Client::<Mails>::with_config(members, ClientConfig::default());
    assert_eq!(client.execute(&Command::Send).await, Ok(1));
    let forged = client.execute(&Command::Delivered(u64::MAX)).await;
    assert!(matches!(forged, Err(Error::Refused { .. })), "{forged:?}");
    assert_eq!(client.execute(&Command::Send).await, Ok(2));
    assert_eq!(node.propose(Command::Delivered(1)).await, Ok(1));
}
