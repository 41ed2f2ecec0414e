//! The stored formats of a state on disk. `data/<commit>` has what that commit wrote, and every
//! later version must read it.
//!
//! To write the data of a new format, run this test with `QUORATE_WRITE_DATA=<directory>`.

use std::fs;
use std::io::Cursor;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;

use bytes::BytesMut;
use quorate::admin::NewCluster;
use quorate::backup::restore_backup;
use quorate::machine::{LogTime, Payload, SessionId};
use quorate::runtime::SessionAnswer;
use quorate::{NodeId, Raft, ReadLevel};
use quorate_consensus_api::{Commands, Entry, EntryKind, Membership, ProposalId, SessionOp};
use quorate_node::low_level::{Applier, Reply};
use quorate_tests::jobs::Command;

use super::site::{Site, add_once, numbers, open_session};

/// Writes a database file, a backup, and the ID of the session that added the numbers.
async fn write(to: &Path) {
    let mut site = Site::new(&[1]);
    site.setup.config = site.setup.config.label("zone", "a").keep_bytes(1 << 20);
    site.probe(1).omits_padding.store(true, SeqCst);
    let node = site.start::<Raft>(1).await;
    let mut backup = Vec::new();
    let session = open_session(&node).await;
    for number in [0, 1, 1, 2] {
        add_once(&node, session, number, number).await;
    }
    while node
        .members_with_labels(ReadLevel::Linearizable)
        .await
        .unwrap()[0]
        .labels
        .is_empty()
    {}
    node.backup(&mut backup).await.unwrap();
    node.shutdown().await;
    fs::create_dir_all(to).unwrap();
    fs::copy(
        site.state_directory(1).join("db-1/jobs.json"),
        to.join("jobs.json"),
    )
    .unwrap();
    fs::write(to.join("backup"), backup).unwrap();
    fs::write(
        to.join("session.json"),
        serde_json::to_vec(&session).unwrap(),
    )
    .unwrap();
}

/// Checks the data that [`write`] has written. `cached_response` is what the service responded to
/// the number 1.
async fn check(data: &Path, cached_response: impl Payload) {
    let mut site = Site::new(&[1]);
    fs::create_dir_all(site.state_directory(2).join("db-1")).unwrap();
    fs::copy(
        data.join("jobs.json"),
        site.state_directory(2).join("db-1/jobs.json"),
    )
    .unwrap();
    let mut applier = Applier::open(site.state(2), Membership::default()).unwrap();
    assert_eq!(applier.members()[0].labels["zone"], "a");
    // The entry has no log time, so the session has not expired at any later date.
    let session: SessionId =
        serde_json::from_slice(&fs::read(data.join("session.json")).unwrap()).unwrap();
    let op = SessionOp::Command {
        session,
        sequence: 1,
        acknowledged: 0,
    };
    let mut body = BytesMut::new();
    Commands::push_in_session(&mut body, &op, &Command::Add(1).into_bytes().unwrap()).unwrap();
    let mut retry = Entry::new(
        EntryKind::Sessions,
        1,
        ProposalId::default(),
        LogTime::ZERO,
        body.freeze(),
    );
    retry.index = applier.applied().next();
    let cached = Reply::Session(Ok(SessionAnswer::Answered(
        cached_response.into_bytes().unwrap(),
    )));
    assert_eq!(applier.apply_all(&[retry]).unwrap(), [[cached]]);
    assert_eq!(applier.machine().jobs().numbers, [0, 1, 2]);

    site.setup.name = "new";
    let new = NewCluster {
        name: "new".to_owned(),
        members: vec![NodeId(1)],
    };
    let backup = Cursor::new(fs::read(data.join("backup")).unwrap());
    restore_backup::<Raft, _>(
        "jobs",
        backup,
        &new,
        (NodeId(1), site.setup.log(1)),
        site.state(1),
    )
    .await
    .unwrap();
    let node = site.start::<Raft>(1).await;
    assert_eq!(numbers(&node).await, [0, 1, 2]);
    node.shutdown().await;
}

#[test]
fn data_of_every_format_opens() {
    quorate_tests::in_time(180, async {
        let temporary = tempfile::tempdir().unwrap();
        let current = std::env::var_os("QUORATE_WRITE_DATA")
            .map_or(temporary.path().to_owned(), PathBuf::from);
        write(&current).await;
        check(&current, (2_usize, "x".to_owned())).await;
        check(
            &quorate_tests::root().join("tests/cluster/services/data/2098d7d"),
            2_usize,
        )
        .await;
    });
}
