//! Client sessions: a command is applied once, however often and on whichever node it is retried.

use std::time::Duration;

use bytes::Bytes;
use quorate::engine::Engine;
use quorate::machine::{Index, Payload, SessionId};
use quorate::runtime::SessionAnswer;
use quorate::storage::SessionOp;
use quorate::{Error, Node, NodeConfig};

use crate::harness::ledger::{Ledger, in_memory, ledgers, number};

const HOUR: u64 = 3_600_000;

async fn open(node: &Node<Ledger>, idle_max_ms: u64) -> SessionId {
    loop {
        match node
            .propose_in_session(SessionOp::Open { idle_max_ms }, Bytes::new())
            .await
        {
            Ok((_, SessionAnswer::Opened(session))) => return session,
            Ok(other) => panic!("{other:?} instead of a session"),
            Err(_) => {}
        }
    }
}

async fn execute(
    node: &Node<Ledger>,
    op: SessionOp,
    command: u64,
) -> Result<(Index, Bytes), Error> {
    match node
        .propose_in_session(op, number(command).into_bytes().unwrap())
        .await?
    {
        (index, SessionAnswer::Answered(response)) => Ok((index, response)),
        other => panic!("{other:?} instead of an answer"),
    }
}

/// Proposes a command, and retries while the outcome is unknown. A session makes the retry safe.
async fn execute_with_retries(node: &Node<Ledger>, op: SessionOp, command: u64) -> Bytes {
    loop {
        match execute(node, op, command).await {
            Ok((_, response)) => return response,
            Err(error) => assert!(error.may_have_happened(), "{error}"),
        }
    }
}

pub(crate) async fn commands_in_and_outside_sessions_keep_their_order<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    let session = open(&nodes[0], HOUR).await;
    let node = &nodes[1];
    let mut waiting = Vec::new();
    for command in 1..=100 {
        if command % 3 == 0 {
            waiting.push(tokio::spawn(node.propose(number(command))));
        } else {
            let op = SessionOp::Command {
                session,
                sequence: command,
                acknowledged: 1,
            };
            let proposal = node.propose_in_session(op, number(command).into_bytes().unwrap());
            waiting.push(tokio::spawn(async move { proposal.await.map(|_| 0) }));
        }
    }
    for proposal in waiting {
        proposal.await.unwrap().unwrap();
    }
    assert_eq!(
        node.read(|ledger| ledger.0.clone()).await,
        Ok((1..=100).collect())
    );
}

pub(crate) async fn idle_session_expires_with_error<E: Engine>() {
    let nodes = in_memory::<E>(&NodeConfig::default());
    let idle = open(&nodes[0], 1).await;
    let busy = open(&nodes[0], HOUR).await;
    tokio::time::sleep(Duration::from_millis(20)).await;
    let command = |session| SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 1,
    };
    let refused = execute(&nodes[1], command(idle), 1).await;
    assert_eq!(refused, Err(Error::SessionExpired { session: idle }));
    assert!(refused.unwrap_err().may_have_happened());
    assert!(execute(&nodes[1], command(busy), 2).await.is_ok());
    let closed = nodes[2]
        .propose_in_session(SessionOp::Close { session: busy }, Bytes::new())
        .await;
    assert!(
        matches!(closed, Ok((_, SessionAnswer::Closed))),
        "{closed:?}"
    );
    assert_eq!(
        execute(&nodes[0], command(busy), 2).await,
        Err(Error::SessionExpired { session: busy })
    );
    assert_eq!(nodes[0].read(|ledger| ledger.0.clone()).await, Ok(vec![2]));
}

pub(crate) async fn session_responses_survive_snapshots_and_restarts<E: Engine>() {
    let eager = NodeConfig::default()
        .snapshot_every_entries(10)
        .keep_bytes(0);
    let mut cluster = ledgers::<E>(1..=3)
        .config(eager)
        .on_files()
        .on_tcp()
        .start(Ledger::default);
    let session = open(cluster.node(1), HOUR).await;
    let op = SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 1,
    };
    let response = execute_with_retries(cluster.node(1), op, 7).await;
    for filler in 0..30 {
        // The outcome of these commands does not matter.
        let _ = cluster.node(2).propose(number(100 + filler)).await;
    }
    let mut status = cluster.node(3).watch();
    status
        .wait_for(|status| status.snapshot > Index(10))
        .await
        .unwrap();
    for _ in 0..2 {
        cluster.restart_all().await;
        for id in 1..=3 {
            assert_eq!(
                execute_with_retries(cluster.node(id), op, 7).await,
                response
            );
        }
    }
    let count = cluster
        .node(1)
        .read(|ledger| ledger.0.iter().filter(|number| **number == 7).count())
        .await;
    assert_eq!(count, Ok(1));
}
