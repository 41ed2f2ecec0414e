//! A migration in small steps, as in the manual, and a migration that panics.

use std::collections::BTreeMap;

use quorate::engine::Engine;
use quorate::machine::LogTime;
use quorate::{ApplyContext, Node, StateMachine, snapshot_with_serde};
use quorate_tests::stop;
use quorate_tests::wait::eventually;
use serde::{Deserialize, Serialize};

use super::finalize::{await_automatic_agreement, finalize, manual, restart_all};

const USERS: u64 = 50;

/// The commands of version 0.
#[derive(Serialize, Deserialize)]
enum Command0 {
    Put(u64, String),
}

/// The state of version 0: the name of each user.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Users0(BTreeMap<u64, String>);

impl StateMachine for Users0 {
    type Command = Command0;
    type Response = ();

    fn apply(&mut self, _: ApplyContext, Command0::Put(id, name): Command0) {
        self.0.insert(id, name);
    }

    snapshot_with_serde!();
}

#[derive(Serialize, Deserialize)]
enum Command {
    Put(u64, String),
    Migrate,
}

/// The state of version 1, which stores names as words. With `IS_FAULTY`, the migration panics.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Users<const IS_FAULTY: bool> {
    old: BTreeMap<u64, String>,
    new: BTreeMap<u64, Vec<String>>,
    migrate_at: u64,
    #[serde(skip)]
    version: u32,
}

impl<const IS_FAULTY: bool> Users<IS_FAULTY> {
    fn name(&self, id: u64) -> Option<String> {
        let new = self.new.get(&id).map(|words| words.join(" "));
        new.or_else(|| self.old.get(&id).cloned())
    }

    fn put_new(&mut self, id: u64, name: &str) {
        self.old.remove(&id);
        self.new
            .insert(id, name.split(' ').map(str::to_owned).collect());
    }
}

impl<const IS_FAULTY: bool> From<Users0> for Users<IS_FAULTY> {
    fn from(Users0(old): Users0) -> Self {
        Self {
            old,
            ..Self::default()
        }
    }
}

impl<const IS_FAULTY: bool> From<Users<IS_FAULTY>> for Users0 {
    fn from(users: Users<IS_FAULTY>) -> Self {
        Self(users.old)
    }
}

impl<const IS_FAULTY: bool> StateMachine for Users<IS_FAULTY> {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, at: ApplyContext, command: Command) {
        match command {
            Command::Put(id, name) if self.version == 0 => drop(self.old.insert(id, name)),
            Command::Put(id, name) => self.put_new(id, &name),
            Command::Migrate => {
                assert!(!IS_FAULTY, "the migration is faulty");
                if let Some((id, name)) = self.old.pop_first() {
                    self.put_new(id, &name);
                }
                self.migrate_at = at.time.0 + 10;
            }
        }
    }

    fn next_timer(&self) -> Option<(LogTime, Command)> {
        (!self.old.is_empty()).then_some((LogTime(self.migrate_at), Command::Migrate))
    }

    fn machine_version(&self) -> u32 {
        1
    }

    fn version_needed(command: &Command) -> u32 {
        u32::from(matches!(command, Command::Migrate))
    }

    fn version_agreed(&mut self, version: u32) {
        self.version = version;
    }

    snapshot_with_serde!(0 => Users0, 1 => Self);
}

async fn add_users(node: &Node<Users0>) {
    let users = (0..USERS).map(|id| Command0::Put(id, format!("user {id}")));
    node.propose_batch(users).await.unwrap();
}

pub(super) async fn migration_that_panics_is_rolled_back_before_finalize<E: Engine>() {
    let setup = manual::<E>();
    let old: [_; 3] = setup.start(Users0::default).into_nodes();
    add_users(&old[0]).await;
    let faulty = restart_all::<_, _, Users<true>>(&setup, old).await;
    await_automatic_agreement(&faulty[0]).await;
    let put = Command::Put(USERS, "last user".to_owned());
    faulty[1].propose(put).await.unwrap();
    for node in &faulty {
        assert_eq!(node.read(|users| users.old.len()).await, Ok(51));
        node.take_snapshot().await.unwrap();
    }
    let old = restart_all::<_, _, Users0>(&setup, faulty).await;
    for node in &old {
        assert_eq!(node.read(|users| users.0.len()).await, Ok(51));
    }
    stop(old).await;
}

pub(super) async fn migration_in_steps_serves_and_survives_restart<E: Engine>() {
    let setup = manual::<E>();
    let old: [_; 3] = setup.start(Users0::default).into_nodes();
    add_users(&old[0]).await;
    let nodes = restart_all::<_, _, Users<false>>(&setup, old).await;
    await_automatic_agreement(&nodes[0]).await;
    assert_eq!(nodes[0].read(|users| users.new.len()).await, Ok(0));
    finalize(&nodes[0]).await;
    // The migration reaches this user last, and must not undo the write.
    let put = Command::Put(USERS - 1, "new name".to_owned());
    nodes[1].propose(put).await.unwrap();
    let names = |users: &Users<false>| (0..USERS).filter_map(|id| users.name(id)).collect();
    let mut expected: Vec<_> = (0..USERS - 1).map(|id| format!("user {id}")).collect();
    expected.push("new name".to_owned());
    for node in &nodes {
        assert_eq!(node.read(names).await, Ok(expected.clone()));
        node.take_snapshot().await.unwrap();
    }
    let nodes = restart_all::<_, _, Users<false>>(&setup, nodes).await;
    for node in &nodes {
        eventually("the end of the migration", async || {
            let read = node.read(move |users| (names(users), users.old.is_empty()));
            read.await.is_ok_and(|(names, has_ended): (Vec<_>, _)| {
                assert_eq!(names, expected);
                has_ended
            })
        })
        .await;
    }
    stop(nodes).await;
}
