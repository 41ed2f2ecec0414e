//! Values that do not survive an encoding round trip: such a command is refused, and such a state
//! fails its snapshot and keeps its log.

use quorate::engine::Engine;
use quorate::machine::Index;
use quorate::machine::LogTime;
use quorate::{ApplyContext, Error, Queryable, StateMachine, snapshot_with_serde};
use quorate_tests::lone_node;
use quorate_tests::nodes::wait_for_warning;
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
struct Delete {
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    force: bool,
    limit: Option<u32>,
}

const OMITTED: Delete = Delete {
    force: false,
    limit: Some(0),
};

#[derive(Serialize, Deserialize)]
enum Command {
    Store(Delete),
    StoreOmitted,
    Clear,
    #[serde(skip)]
    #[allow(dead_code, reason = "it shifts the indexes of the later variants")]
    Local,
    Deposit(u64),
    Withdraw(u64),
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Store {
    stored: Option<Delete>,
    applied: u64,
}

impl StateMachine for Store {
    type Command = Command;
    type Response = Option<Delete>;

    fn apply(&mut self, _: ApplyContext, command: Command) -> Option<Delete> {
        self.applied += 1;
        self.stored = match command {
            Command::Store(delete) => Some(delete),
            Command::StoreOmitted => Some(OMITTED),
            _ => None,
        };
        self.stored.clone()
    }

    snapshot_with_serde!();
}

impl Queryable for Store {
    type Query = ();
    type Answer = Option<Delete>;

    fn query(&self, (): ()) -> Option<Delete> {
        self.stored.clone()
    }
}

fn assert_refused<T: std::fmt::Debug>(result: Result<T, Error>, cause: &str) {
    assert!(
        matches!(&result, Err(Error::Refused { reason }) if reason.contains(cause)),
        "{result:?}"
    );
}

pub(crate) async fn value_with_lossy_encoding_is_refused_on_every_path<E: Engine>() {
    let node = lone_node("store", Store::default())
        .engine::<E>()
        .start()
        .unwrap();
    assert_refused(
        node.propose(Command::Store(OMITTED)).await,
        "`skip_serializing_if`",
    );
    assert_refused(
        node.propose_batch([Command::Clear, Command::Deposit(5)])
            .await,
        "`Command::Deposit`",
    );
    assert_refused(node.propose(Command::Withdraw(5)).await, "`skip`");
    assert_eq!(node.read(|store| store.applied).await, Ok(0));
    #[cfg(feature = "client")]
    {
        let members = quorate::client::InProcess::members([node.clone()]);
        let client: quorate::Client<Store> =
            quorate::Client::with_config(members, quorate::config::ClientConfig::default());
        assert_refused(client.execute(&Command::Deposit(5)).await, "`skip`");
        let lost = client.execute(&Command::StoreOmitted).await.unwrap_err();
        assert!(lost.was_applied() && lost.may_have_happened(), "{lost}");
        assert!(
            lost.to_string().starts_with("the command was applied, but"),
            "{lost}"
        );
        assert_eq!(node.read(|store| store.applied).await, Ok(1));
        assert_refused(client.query(&()).await, "`skip_serializing_if`");
    }
    node.shutdown().await;
}

/// A state whose timer is always due, and has a command that the encoding refuses.
#[derive(Clone, Serialize, Deserialize)]
struct RefusedTimer;

impl StateMachine for RefusedTimer {
    type Command = Delete;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, _: Delete) {}

    fn next_timer(&self) -> Option<(LogTime, Delete)> {
        Some((LogTime::ZERO, OMITTED))
    }

    snapshot_with_serde!();
}

pub(crate) async fn timer_with_refused_command_only_warns<E: Engine>() {
    let node = lone_node("timer", RefusedTimer)
        .engine::<E>()
        .start()
        .unwrap();
    let command = Delete {
        force: true,
        limit: None,
    };
    node.propose(command.clone()).await.unwrap();
    assert!(
        wait_for_warning(&node, "a timer cannot fire")
            .await
            .contains("`skip_serializing_if`")
    );
    node.propose(command).await.unwrap();
    node.shutdown().await;
}

pub(crate) async fn unrestorable_state_is_reported_until_snapshot_succeeds<E: Engine>() {
    let node = lone_node("store", Store::default())
        .engine::<E>()
        .start()
        .unwrap();
    let mut status = node.watch();
    node.propose(Command::StoreOmitted).await.unwrap();
    assert_refused(node.take_snapshot().await, "`skip_serializing_if`");
    let failed = status
        .wait_for(|status| status.snapshot_failure.is_some())
        .await
        .unwrap()
        .clone();
    assert!(
        failed.snapshot == Index::ZERO
            && failed
                .snapshot_failure
                .as_ref()
                .unwrap()
                .contains("::Store`"),
        "{failed:?}"
    );
    node.propose(Command::Clear).await.unwrap();
    node.take_snapshot().await.unwrap();
    let recovered = status
        .wait_for(|status| status.snapshot > Index::ZERO)
        .await
        .unwrap()
        .clone();
    assert_eq!(recovered.snapshot_failure, None);
    node.shutdown().await;
}
