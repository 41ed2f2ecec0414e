//! Programs whose types differ from the schema that their cluster has agreed on.

use std::io::Cursor;
use std::marker::PhantomData;

use futures::future::join_all;
use quorate::admin::NewCluster;
use quorate::backup::restore_backup;
use quorate::client::Remote;
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::engine::Engine;
use quorate::machine::{Json, Payload};
use quorate::offline::{Rehearsal, replay};
use quorate::{
    ApplyContext, Client, ClientListener, Error, FileLog, Node, NodeId, Queryable, StateMachine,
    snapshot_with_serde,
};
use quorate_consensus_api::{Incompatibility, StartError, StopCause};
use quorate_tests::jobs::Command;
use quorate_tests::nodes::{wait_for_agreed_version, wait_until_stopped};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, stop};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::on_files;
use super::unversioned::refused;
use crate::services::site::Site;

quorate_tests::on_every_engine! { on_engine:
    changed_type_is_refused_at_start,
    rename_and_appended_variants_become_the_agreed_schema,
    changed_member_stays_out_and_others_keep_serving,
    json_variant_waits_for_all_members_and_field_needs_version,
    command_without_schema_is_refused_until_all_members_decode_it,
    changed_state_is_refused_by_restore_and_rehearsal,
    checkpoint_after_restart_has_the_agreed_schema,
    group_with_changed_type_is_refused,
    changed_queries_are_refused_at_start,
    client_may_differ_only_by_additions,
}

/// The commands of a [`Bank`].
trait Booking: Payload {
    /// Returns the change of the balance.
    fn cents(self) -> i64;
}

impl<T: Booking> Booking for Json<T>
where
    Self: Payload,
{
    fn cents(self) -> i64 {
        self.0.cents()
    }
}

/// Defines enums of commands. Each variant has a field of cents, and the sign of its effect.
macro_rules! bookings {
    ($($(#[$attribute:meta])? $name:ident { $($variant:ident { $field:ident: $type:ty $(, $other:ident)? } * $sign:literal,)+ })+) => {$(
        #[derive(Serialize, Deserialize, PartialEq, Debug)]
        $(#[$attribute])?
        enum $name {
            $($variant { $field: $type, $(#[serde(default)] $other: u8)? },)+
        }

        impl Booking for $name {
            fn cents(self) -> i64 {
                match self {
                    $(Self::$variant { $field, .. } => i64::from($field).saturating_mul($sign),)+
                }
            }
        }
    )+};
}

bookings! {
    Original { Deposit { cents: u32 } * 1, Withdraw { cents: u32 } * -1, }
    Swapped { Withdraw { cents: u32 } * -1, Deposit { cents: u32 } * 1, }
    Retyped { Deposit { cents: i32 } * 1, Withdraw { cents: i32 } * -1, }
    WithFee { Deposit { cents: u32, fee } * 1, Withdraw { cents: u32 } * -1, }
    Longer { Pay { sum: u32 } * 1, Withdraw { cents: u32 } * -1, Bonus { cents: u32 } * 1, Fine { cents: u32 } * -1, }
    LongerSwapped { Pay { sum: u32 } * 1, Withdraw { cents: u32 } * -1, Fine { cents: u32 } * -1, Bonus { cents: u32 } * 1, }
    WithBonus { Bonus { cents: u32 } * 1, Deposit { cents: u32 } * 1, Withdraw { cents: u32 } * -1, }
    #[serde(tag = "op")]
    Tagged { Deposit { cents: u32 } * 1, }
    #[serde(tag = "op")]
    TaggedBonus { Deposit { cents: u32 } * 1, Bonus { cents: u32 } * 1, }
}

/// An account with the commands `C`, a balance of the type `B`, and the version `V`.
#[derive(Serialize, Deserialize)]
#[serde(bound = "B: Serialize + DeserializeOwned")]
struct Bank<C, B = i64, const V: u32 = 0> {
    balance: B,
    #[serde(skip)]
    commands: PhantomData<fn(C)>,
}

impl<C, B: Default, const V: u32> Default for Bank<C, B, V> {
    fn default() -> Self {
        Self {
            balance: B::default(),
            commands: PhantomData,
        }
    }
}

impl<C, B: Copy, const V: u32> Clone for Bank<C, B, V> {
    fn clone(&self) -> Self {
        Self { ..*self }
    }
}

trait Balance: Copy + Default + Serialize + DeserializeOwned + Send + 'static {
    fn plus(self, cents: i64) -> Self;
}

impl Balance for i64 {
    fn plus(self, cents: i64) -> Self {
        self + cents
    }
}

impl Balance for u64 {
    fn plus(self, cents: i64) -> Self {
        self.saturating_add_signed(cents)
    }
}

impl<C: Booking, B: Balance, const V: u32> StateMachine for Bank<C, B, V> {
    type Command = C;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, command: C) {
        self.balance = self.balance.plus(command.cents());
    }

    fn machine_version(&self) -> u32 {
        V
    }

    snapshot_with_serde!();
}

impl<C: Booking, B: Balance> Queryable for Bank<C, B> {
    type Query = ();
    type Answer = B;

    fn query(&self, (): ()) -> B {
        self.balance
    }
}

const DEPOSIT: Original = Original::Deposit { cents: 300 };
const MOVED: &str = "`Withdraw` is now in the place of `Deposit`";

fn alone<E>() -> ClusterSetup<E, FileLog> {
    let mut setup = on_files();
    setup.members = vec![1];
    setup
}

fn start<S: StateMachine + Default, E: Engine>(
    setup: &ClusterSetup<E, FileLog>,
    id: u64,
) -> Node<S> {
    setup.start_node(id, S::default())
}

async fn balance<C: Booking, const V: u32>(node: &Node<Bank<C, i64, V>>) -> i64 {
    eventually("a read", async || node.read(|bank| bank.balance).await).await
}

/// Returns the message of an error that must be a changed type.
fn changed_type<T>(started: Result<T, StartError>) -> String {
    match started {
        Err(StartError::Incompatible {
            cause: cause @ Incompatibility::ChangedType { .. },
            ..
        }) => cause.to_string(),
        Err(other) => panic!("another error: {other}"),
        Ok(_) => panic!("the changed program has started"),
    }
}

/// Asserts that node `id` refuses the program `S` with a message that contains `expected`.
#[track_caller]
fn assert_refused<S: StateMachine + Default, E: Engine>(
    setup: &ClusterSetup<E, FileLog>,
    id: u64,
    expected: &str,
) {
    let message = changed_type(setup.builder(id, S::default()).start());
    assert!(message.contains(expected), "{message}");
}

async fn changed_type_is_refused_at_start<E: Engine>() {
    let setup = alone::<E>();
    let mut node = start::<Bank<Original>, E>(&setup, 1);
    node.propose(DEPOSIT).await.unwrap();
    wait_for_agreed_version([&node]).await;
    for recorded_in in ["as entry", "as the snapshot says"] {
        node.shutdown().await;
        assert_refused::<Bank<Swapped>, E>(&setup, 1, recorded_in);
        assert_refused::<Bank<Swapped>, E>(&setup, 1, "Swapped`, the type of its commands");
        assert_refused::<Bank<Swapped, i64, 1>, E>(&setup, 1, MOVED);
        let retyped = "`Deposit.cents` was `u32`, and is now `i32`";
        assert_refused::<Bank<Retyped>, E>(&setup, 1, retyped);
        assert_refused::<Bank<WithFee, i64, 1>, E>(&setup, 1, "`Deposit.fee` is new");
        assert_refused::<Bank<Json<Original>>, E>(&setup, 1, "is now encoded as JSON");
        let state = "the type of its state: `balance` was `i64`, and is now `u64`";
        assert_refused::<Bank<Original, u64>, E>(&setup, 1, state);
        assert_refused::<Bank<Original, u64, 1>, E>(&setup, 1, state);
        node = start(&setup, 1);
        assert_eq!(balance(&node).await, 300);
        node.take_snapshot().await.unwrap();
    }
    node.shutdown().await;
}

async fn rename_and_appended_variants_become_the_agreed_schema<E: Engine>() {
    let setup = alone::<E>();
    let node = start::<Bank<Original>, E>(&setup, 1);
    node.propose(DEPOSIT).await.unwrap();
    wait_for_agreed_version([&node]).await;
    node.shutdown().await;

    let node = start::<Bank<Longer>, E>(&setup, 1);
    // The node proposes its schema once it knows that it has applied the old log.
    for _ in 0..2 {
        node.propose(Longer::Bonus { cents: 5 }).await.unwrap();
        let last = node.status().last;
        eventually("the status", async || node.status().applied >= last).await;
    }
    assert_eq!(balance(&node).await, 310);
    node.shutdown().await;
    let moved = "`Fine` is now in the place of `Bonus`";
    assert_refused::<Bank<LongerSwapped>, E>(&setup, 1, moved);
    let node = start::<Bank<Longer>, E>(&setup, 1);
    assert_eq!(balance(&node).await, 310);
    node.take_snapshot().await.unwrap();
    node.shutdown().await;

    // A rollback keeps the schema, because the log may hold the appended variants.
    let node = start::<Bank<Original>, E>(&setup, 1);
    for _ in 0..2 {
        node.propose(DEPOSIT).await.unwrap();
        node.take_snapshot().await.unwrap();
    }
    node.shutdown().await;
    assert_refused::<Bank<LongerSwapped>, E>(&setup, 1, moved);
    assert_refused::<Bank<Original, i64, 1>, E>(&setup, 1, "`Bonus` is missing");
}

async fn changed_member_stays_out_and_others_keep_serving<E: Engine>() {
    let setup = on_files::<E>();
    let [one, two, three] = [1, 2, 3].map(|id| start::<Bank<Original>, E>(&setup, id));
    wait_for_agreed_version([&one, &two, &three]).await;
    three.propose(DEPOSIT).await.unwrap();
    three.shutdown().await;
    assert_refused::<Bank<Swapped>, E>(&setup, 3, MOVED);

    // A new member has no data that could refuse its start.
    let new = start::<Bank<Swapped, i64, 1>, E>(&setup, 4);
    eventually("a learner", async || one.add_learner(4, "").await).await;
    let cause = wait_until_stopped(&new).await.stopped.unwrap();
    assert!(
        matches!(cause, StopCause::Incompatible(_)) && cause.to_string().contains(MOVED),
        "{cause}"
    );
    new.shutdown().await;
    assert_eq!(balance(&two).await, 300);
    stop([one, two]).await;
}

async fn json_variant_waits_for_all_members_and_field_needs_version<E: Engine>() {
    let setup = on_files::<E>();
    let [one, two, three] = [1, 2, 3].map(|id| start::<Bank<Json<Original>>, E>(&setup, id));
    wait_for_agreed_version([&one, &two, &three]).await;
    three.propose(Json(DEPOSIT)).await.unwrap();
    three.shutdown().await;
    assert_refused::<Bank<Json<WithFee>>, E>(&setup, 3, "raise `machine_version`");
    assert_refused::<Bank<Json<Longer>, i64, 1>, E>(&setup, 3, "`Pay` has replaced `Deposit`");

    let three = start::<Bank<Json<WithBonus>>, E>(&setup, 3);
    assert_eq!(balance(&three).await, 300);
    let reason = refused(&three, Json(WithBonus::Bonus { cents: 5 })).await;
    assert!(reason.contains("does not know this command"), "{reason}");
    let deposit = Json(WithBonus::Deposit { cents: 20 });
    three.propose(deposit).await.unwrap();
    three.shutdown().await;

    let three = start::<Bank<Json<WithFee>, i64, 1>, E>(&setup, 3);
    assert_eq!(balance(&three).await, 320);
    let deposit = Json(WithFee::Deposit { cents: 1, fee: 0 });
    three.propose(deposit).await.unwrap();
    // The other members would ignore the fee.
    let reason = refused(&three, Json(WithFee::Deposit { cents: 1, fee: 7 })).await;
    assert!(reason.contains("does not know this command"), "{reason}");
    for node in [&one, &two] {
        assert_eq!(balance(node).await, 321);
    }
    stop([one, two]).await;
    three.shutdown().await;
}

async fn command_without_schema_is_refused_until_all_members_decode_it<E: Engine>() {
    let setup = on_files::<E>();
    let deposit = || Json(TaggedBonus::Deposit { cents: 1 });
    let bonus = || Json(TaggedBonus::Bonus { cents: 100 });
    let [one, two] = [1, 2].map(|id| start::<Bank<Json<Tagged>>, E>(&setup, id));
    let three = start::<Bank<Json<TaggedBonus>>, E>(&setup, 3);
    wait_for_agreed_version([&three]).await;
    for leader in [1, 3] {
        eventually("a new leader", async || {
            !E::CAPABILITIES.leadership_transfer
                || three
                    .transfer_leadership(Some(NodeId(leader)))
                    .await
                    .is_ok()
        })
        .await;
        // The commands share a batch, and only the bonus is refused.
        let commands = [deposit(), bonus(), deposit()];
        let [first, second, third] = &join_all(commands.map(|it| three.propose(it))).await[..]
        else {
            unreachable!()
        };
        assert_eq!((first, third), (&Ok(()), &Ok(())));
        let error = second.as_ref().unwrap_err().to_string();
        assert!(error.contains("does not know this command"), "{error}");
    }
    assert_eq!(balance(&two).await, 4);

    // A member that is down holds back no command.
    one.shutdown().await;
    two.shutdown().await;
    let two = start::<Bank<Json<TaggedBonus>>, E>(&setup, 2);
    assert_eq!(balance(&two).await, 4);
    eventually("a bonus", async || three.propose(bonus()).await).await;
    stop([two, three]).await;
}

async fn changed_state_is_refused_by_restore_and_rehearsal<E: Engine>() {
    let setup = alone::<E>();
    let node = start::<Bank<Original>, E>(&setup, 1);
    wait_for_agreed_version([&node]).await;
    node.propose(DEPOSIT).await.unwrap();
    let mut backup = Vec::new();
    node.backup(&mut backup).await.unwrap();
    node.shutdown().await;
    let changed = Bank::<Original, u64>::default;
    let expected = "`balance` was `i64`, and is now `u64`";

    let failure = match replay(setup.directory(1)).open(changed()) {
        Ok(mut replay) => replay.rehearse(Rehearsal::default()).failure,
        Err(error) => Some(error),
    };
    let failure = failure.unwrap().to_string();
    assert!(failure.contains(expected), "{failure}");

    let restored = NewCluster {
        name: "restored".to_owned(),
        members: vec![NodeId(2)],
    };
    let log = (NodeId(2), setup.log(2));
    let result = restore_backup::<E, _>("jobs", Cursor::new(backup), &restored, log, changed());
    let error = result.await.err().unwrap().to_string();
    assert!(error.contains(expected), "{error}");
}

async fn checkpoint_after_restart_has_the_agreed_schema<E: Engine>() {
    let site = Site::new(&[1]);
    let node = site.start::<E>(1).await;
    wait_for_agreed_version([&node]).await;
    node.propose(Command::Add(1)).await.unwrap();
    node.shutdown().await;
    // The database has the entry with the schema, so this run does not apply that entry.
    let node = site.start::<E>(1).await;
    node.read(|_| ()).await.unwrap();
    node.take_snapshot().await.unwrap();
    node.shutdown().await;
    let started = site
        .start_with::<E, _>(1, Bank::<Original>::default())
        .await;
    assert!(changed_type(started).contains("as the snapshot says"));
}

async fn group_with_changed_type_is_refused<E: Engine>() {
    let setup = alone::<E>().for_hosts_on_files();
    let host = setup.start_host(1);
    let group = host.group(7, [1], Bank::<Original>::default()).start();
    let group = group.unwrap();
    wait_for_agreed_version([&group]).await;
    group.propose(DEPOSIT).await.unwrap();
    host.shutdown().await;
    let host = setup.start_host(1);
    let message = changed_type(host.group(7, [1], Bank::<Swapped>::default()).start());
    assert!(message.contains(MOVED), "{message}");
    host.shutdown().await;
}

/// A state that answers the queries `Q` with `A`.
#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Asked<Q, A>(#[serde(skip)] PhantomData<fn(Q, A)>);

impl<Q, A> Default for Asked<Q, A> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<Q, A> Clone for Asked<Q, A> {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl<Q: Payload, A: Payload + Default> StateMachine for Asked<Q, A> {
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: ApplyContext, (): ()) {}

    snapshot_with_serde!();
}

impl<Q: Payload, A: Payload + Default> Queryable for Asked<Q, A> {
    type Query = Q;
    type Answer = A;

    fn query(&self, _: Q) -> A {
        A::default()
    }
}

async fn changed_queries_are_refused_at_start<E: Engine>() {
    let setup = alone::<E>();
    let node = start::<Asked<Original, i64>, E>(&setup, 1);
    wait_for_agreed_version([&node]).await;
    node.propose(()).await.unwrap();
    node.shutdown().await;
    assert_refused::<Asked<Swapped, i64>, E>(&setup, 1, "queries: `Withdraw` is now");
    assert_refused::<Asked<Original, u64>, E>(&setup, 1, "answers: it was `i64`");
    start::<Asked<Longer, i64>, E>(&setup, 1).shutdown().await;
}

async fn client_may_differ_only_by_additions<E: Engine>() {
    fn client<S: Queryable>(listener: &ClientListener) -> Client<S> {
        let members = Remote::members("jobs", [(1, listener.local_addr().to_string())]);
        Client::with_config(members, ClientConfig::default())
    }
    let setup = alone::<E>();
    let node = start::<Bank<Longer>, E>(&setup, 1);
    let listener = ClientListenerConfig::default()
        .open("127.0.0.1:0", node.clone())
        .await
        .unwrap();
    let older = client::<Bank<Original>>(&listener);
    older.execute(&DEPOSIT).await.unwrap();

    let swapped = client::<Bank<Swapped>>(&listener);
    let error = swapped.execute(&Swapped::Deposit { cents: 100 }).await;
    let Err(Error::Refused { reason }) = error else {
        panic!("{error:?}");
    };
    assert!(
        reason.contains("`Withdraw` is now in the place"),
        "{reason}"
    );
    let error = client::<Bank<Longer, u64>>(&listener).query(&()).await;
    let error = error.unwrap_err().to_string();
    assert!(error.contains("answers: it was `i64`"), "{error}");
    assert_eq!(older.query(&()).await, Ok(300));
    node.shutdown().await;
}

/// `data/<commit>` has the logs that this commit wrote, and every later version must read their
/// schemas. To write the data of a new format, run this test with `QUORATE_WRITE_DATA=<directory>`.
#[cfg(feature = "raft")]
#[tokio::test]
async fn stored_schemas_of_every_format_are_checked() {
    use quorate::Raft;
    use quorate::config::FileLogConfig;
    use quorate_tests::copy_directory;

    let small = || {
        alone::<Raft>().logs(|path| {
            let config = FileLogConfig::default().segment_bytes(8 << 10);
            FileLog::open_with_config(path, config.files_renumbered(true)).unwrap()
        })
    };
    let written = small();
    let current =
        std::env::var_os("QUORATE_WRITE_DATA").map_or(written.directory("data"), Into::into);
    let stored = quorate_tests::root().join("tests/cluster/upgrades/data/a7bc6483");
    for (place, expected) in [("entry", 300), ("snapshot", 600)] {
        let node = start::<Bank<Original>, _>(&written, 1);
        node.propose(DEPOSIT).await.unwrap();
        wait_for_agreed_version([&node]).await;
        if place == "snapshot" {
            node.take_snapshot().await.unwrap();
        }
        node.shutdown().await;
        copy_directory(&written.directory(1), &current.join(place));
        for data in [&current, &stored] {
            let setup = small();
            copy_directory(&data.join(place), &setup.directory(1));
            assert_refused::<Bank<Swapped>, _>(&setup, 1, MOVED);
            assert_refused::<Bank<Original, u64>, _>(&setup, 1, place);
            let node = start::<Bank<Original>, _>(&setup, 1);
            assert_eq!(balance(&node).await, expected);
            node.shutdown().await;
        }
    }
}
