//! Golden transcripts of engine scenarios: each file holds a script and the result of each line.
//! After an intended change,
//! `QUORATE_BLESS=1 cargo test --all-features --test components transcripts::` rewrites the files.

use std::path::Path;

use quorate::engine::Engine;
#[cfg(feature = "raft")]
use quorate_testkit::transcript::play;
use quorate_testkit::transcript::{HardState, check_directory};

/// Runs all scripts of an engine, and compares the results with the transcripts.
fn check<E: Engine>(directory: &str, hard_state: Option<HardState>) {
    println!("engine {}", E::NAME);
    let scripts = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("transcripts")
        .join(directory);
    check_directory::<E>(scripts, &E::Options::default(), hard_state);
}

#[cfg(feature = "raft")]
#[test]
fn raft() {
    check::<quorate::Raft>("raft", Some(raft_hard_state));
}

/// Encodes a Raft hard state with this term and no vote.
#[cfg(feature = "raft")]
fn raft_hard_state(term: u64) -> bytes::Bytes {
    let version = 1;
    let no_vote = [0; 9];
    [&[version][..], &term.to_le_bytes(), &no_vote]
        .concat()
        .into()
}

#[cfg(feature = "multi-paxos")]
#[test]
fn multi_paxos() {
    check::<quorate::MultiPaxos>("multi_paxos", None);
}

#[cfg(feature = "paxos")]
#[test]
fn paxos() {
    check::<quorate::Paxos>("paxos", None);
}

#[cfg(feature = "raft")]
#[test]
fn failed_and_invalid_lines_are_reported() {
    let wrong = |script: &str| {
        let played = play::<quorate::Raft>(script, quorate::config::RaftConfig::default(), None);
        played
            .map_err(|wrong| format!("{}: {}", wrong.line, wrong.what))
            .expect_err("the script is invalid")
    };
    assert_eq!(
        wrong("> cluster 3\n> dance"),
        "2: `dance`: is no line of this language"
    );
    assert_eq!(
        wrong("# so\n> cluster 3\n> expect leader 1"),
        "3: `expect leader 1`: it is (None, Some(n1))".replace("(None, Some(n1))", "None")
    );
    assert_eq!(
        wrong("> cluster 3\n> crash 4"),
        "2: `crash 4`: there is no node 4"
    );
    assert_eq!(
        wrong("> cluster 3\n> carry 1 2"),
        "2: `carry 1 2`: cannot happen now"
    );
    assert_eq!(
        wrong("> cluster 3\n> expect packets 1 2 1"),
        "2: `expect packets 1 2 1`: it is 0"
    );
    assert_eq!(
        wrong("> cluster 3\n> expect progress 1 2 0 1"),
        "2: `expect progress 1 2 0 1`: it is None"
    );
    let made_up = "> cluster 3\n> disk 1 round 1 snapshot 9 log 1\n> expect disk 1 1 1";
    assert!(wrong(made_up).ends_with("this test does not say how to make up a disk"));
    let played = play::<quorate::Raft>(
        made_up,
        quorate::config::RaftConfig::default(),
        Some(raft_hard_state),
    );
    assert_eq!(
        played.expect_err("the script is invalid").what,
        "`expect disk 1 1 1`: it is [1]"
    );
}
