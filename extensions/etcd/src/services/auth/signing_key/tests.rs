//! Tests of clusters that start with the same accounts and the same signing key, as restored copies
//! do.

use std::io::Cursor;

use quorate::admin::NewCluster;
use quorate::backup::{restore_backup, write_backup};
use quorate::local::{LocalNetwork, MemoryLog};
use quorate::machine::Snapshot;
use quorate::{FileLog, Node, NodeId, Raft, StateMachine};
use quorate_consensus_api::ClusterName;
use tempfile::TempDir;

use super::*;
use crate::services::auth::token::Claims;
use crate::{ServerConfig, State};

const CLUSTER: &str = "restored";

/// Returns a state whose signing key was generated for another cluster.
fn original() -> State {
    let mut accounts = Accounts::default();
    let root = || "root".to_owned();
    let password = Some(Hidden(bcrypt::hash("secret", 4).unwrap()));
    for change in [
        AccountChange::AddUser {
            name: root(),
            password,
        },
        AccountChange::GrantRole {
            user: root(),
            role: root(),
        },
        AccountChange::Enable {
            key: generate("original").unwrap(),
        },
    ] {
        accounts.change(change).unwrap();
    }
    let mut state = State::default();
    state.accounts = accounts.into();
    state
}

/// Restores the state as a single-member cluster.
async fn restored(state: &State) -> (MemberHandle, TempDir) {
    let directory = TempDir::new().unwrap();
    let mut backup = Vec::new();
    write_backup(ClusterName::new("original").unwrap(), state, &mut backup).unwrap();
    let new = NewCluster {
        name: CLUSTER.to_owned(),
        members: vec![NodeId(1)],
    };
    let place = (NodeId(1), FileLog::open(&directory).unwrap());
    restore_backup::<Raft, _>(
        "original",
        Cursor::new(backup),
        &new,
        place,
        State::default(),
    )
    .await
    .unwrap();
    let state = State::default();
    let feeds = state.watches();
    let builder = Node::builder(CLUSTER, 1, [1], state)
        .engine::<Raft>()
        .storage(FileLog::open(&directory).unwrap());
    let node = builder
        .transport(LocalNetwork::new().transport(1))
        .start()
        .unwrap();
    node.read(|_| ()).await.unwrap();
    (member_of(node, feeds), directory)
}

/// Returns a token for `root`, signed with the key of `state`.
fn token_of(state: &State) -> String {
    let since = state.accounts.password("root").unwrap().1;
    let revision = state.accounts.revision();
    let claims = Claims {
        user: "root".to_owned(),
        since,
        revision,
        ends_ms: u64::MAX,
    };
    claims.sign(CLUSTER, &state.accounts).unwrap()
}

async fn log_in(member: &MemberHandle) -> String {
    member
        .log_in("root".to_owned(), "secret".to_owned())
        .await
        .unwrap()
}

async fn is_root(member: &MemberHandle, token: &str) -> bool {
    let caller = member.identify(Some(token.as_bytes()), None).await;
    member.accounts().check_root(&caller).is_ok()
}

fn member_of(node: Node<State>, feeds: crate::Feeds) -> MemberHandle {
    let config = ServerConfig::default();
    MemberHandle::new(node, feeds, &config, crate::member::PortState::new(&config))
}

#[tokio::test]
async fn token_of_another_restored_copy_is_refused() {
    let state = original();
    let (drill, _directory) = restored(&state).await;
    let (production, _directory) = restored(&state).await;
    let token = log_in(&drill).await;
    assert!(is_root(&drill, &token).await);
    assert!(
        !is_root(&production, &token).await,
        "before the first login"
    );
    let production_token = log_in(&production).await;
    assert!(is_root(&production, &production_token).await);
    assert!(!is_root(&production, &token).await, "after the first login");
}

#[tokio::test]
async fn token_signed_with_the_inherited_key_is_refused() {
    let state = original();
    let (member, _directory) = restored(&state).await;
    assert!(!is_root(&member, &token_of(&state)).await);
}

#[tokio::test]
async fn key_after_a_late_replacement_or_another_login_is_unchanged() {
    let state = original();
    let (member, _directory) = restored(&state).await;
    let token = log_in(&member).await;
    let old = Hidden(*state.accounts.key().unwrap());
    let new = generate(CLUSTER).unwrap();
    member
        .execute(Command::Account(
            Caller::Server,
            AccountChange::ReplaceKey { old, new },
        ))
        .await
        .unwrap();
    log_in(&member).await;
    assert!(is_root(&member, &token).await);
}

/// The other members never start, so no version is agreed.
#[tokio::test]
async fn inherited_key_before_all_members_can_replace_it_stays_in_use() {
    let original = original();
    let mut state = State::default();
    let mut bytes = Vec::new();
    original.snapshot().write_to(&mut bytes).unwrap();
    state.restore(&mut &bytes[..]).unwrap();
    let feeds = state.watches();
    let builder = Node::builder(CLUSTER, 1, 1..=3, state)
        .engine::<Raft>()
        .storage(MemoryLog::new());
    let node = builder
        .transport(LocalNetwork::new().transport(1))
        .start()
        .unwrap();
    let member = member_of(node, feeds);
    assert_eq!(
        member.accounts_for_signing().await.unwrap().key(),
        original.accounts.key()
    );
    assert!(is_root(&member, &token_of(&original)).await);
}
