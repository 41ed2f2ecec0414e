//! A client port refuses the commands that would time out in the queue.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use quorate::client::{ClientReply, ClientRequest, Endpoint, Remote};
use quorate::config::ClientListenerConfig;
use quorate::runtime::SessionAnswer;
use quorate::storage::SessionOp;
use quorate::{ApplyContext, Error, Queryable, StateMachine, snapshot_with_serde};
use quorate_tests::lone_node;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio::time::sleep;

const APPLY_TIME: Duration = Duration::from_millis(50);

#[derive(Clone, Serialize, Deserialize)]
struct Slow;

impl StateMachine for Slow {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _at: ApplyContext, (): ()) {
        thread::sleep(APPLY_TIME);
    }

    snapshot_with_serde!();
}

impl Queryable for Slow {
    type Query = ();
    type Answer = ();

    fn query(&self, (): ()) {}
}

#[tokio::test]
async fn commands_above_capacity_are_refused_as_busy() {
    let node = lone_node("slow", Slow).start().unwrap();
    let listener = ClientListenerConfig::default().open("127.0.0.1:0", node.clone());
    let listener = listener.await.unwrap();
    let remote = Arc::new(Remote::new("slow", listener.local_addr().to_string()));
    let Ok((_, SessionAnswer::Opened(session))) = node.open_session(60_000).await else {
        panic!("no session was opened");
    };
    let mut commands = JoinSet::<Result<ClientReply, Error>>::new();
    for sequence in 1..=500 {
        let op = SessionOp::Command {
            session,
            sequence,
            acknowledged: 0,
        };
        let command = bytes::Bytes::new();
        let remote = remote.clone();
        commands.spawn(async move { remote.ask(ClientRequest::Session { op, command }).await });
        sleep(APPLY_TIME / 10).await;
        while let Some(result) = commands.try_join_next() {
            if matches!(result.unwrap(), Err(Error::Busy { .. })) {
                return;
            }
        }
    }
    panic!("no command was refused");
}
