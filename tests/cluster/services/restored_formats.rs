//! The stored formats of a restored cluster, before and after its first start. `data/<commit>` has
//! what that commit wrote, and every later version must read it.
//!
//! To write the data of a new format, run this test with `QUORATE_WRITE_DATA=<directory>`.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::SeqCst;

use quorate::config::FileLogConfig;
use quorate::machine::Index;
use quorate::{FileLog, Raft, ReadLevel};
use quorate_tests::jobs::Jobs;
use quorate_tests::{copy_directory, stop};
use serde::{Deserialize, Serialize};

use super::restored_numbers::{State, backup_of, deliver, emit, restore_into, start};
use super::site::Site;

/// The numbers that the old cluster has issued.
#[derive(Serialize, Deserialize)]
struct Issued {
    restored: u64,
    lost: u64,
    /// The idempotency key of the restored event.
    key: String,
}

/// Returns the site of the restored cluster, whose files are small and may be copied.
fn new_site() -> Site {
    let mut site = Site::new(&[1]);
    site.setup = site.setup.logs(|path| {
        let config = FileLogConfig::default()
            .segment_bytes(8 << 10)
            .files_renumbered(true);
        FileLog::open_with_config(path, config).unwrap()
    });
    site.setup.name = "new";
    site.setup.config = site.setup.config.keep_bytes(1 << 20);
    site.probe(1).omits_padding.store(true, SeqCst);
    site
}

/// Copies the log of node 1, and its database if it has one.
fn save(site: &Site, to: &Path) {
    copy_directory(&site.setup.directory(1), &to.join("log"));
    if site.state_directory(1).exists() {
        copy_directory(&site.state_directory(1), &to.join("state"));
    }
}

async fn write<S: State>(to: &Path, state: impl Fn(&Site, u64) -> S) {
    let old = Site::new(&[1]);
    old.probe(1).omits_padding.store(true, SeqCst);
    let nodes = start::<Raft, _>(&old, &state).await;
    emit(&nodes[0], 10).await;
    let (backup, restored) = backup_of(&nodes[0]).await;
    let lost = emit(&nodes[0], 11).await;
    let [kept] = deliver(&nodes, [10]).await;
    stop(nodes).await;

    let site = new_site();
    restore_into::<Raft>(&site, &backup).await;
    save(&site, &to.join("waiting"));
    let nodes = start::<Raft, _>(&site, &state).await;
    emit(&nodes[0], 20).await;
    nodes[0].take_snapshot().await.unwrap();
    stop(nodes).await;
    save(&site, &to.join("started"));
    let issued = Issued {
        restored: restored.0,
        lost: lost.0,
        key: kept.idempotency_key,
    };
    fs::write(to.join("issued.json"), serde_json::to_vec(&issued).unwrap()).unwrap();
}

async fn check<S: State>(data: &Path, state: impl Fn(&Site, u64) -> S) {
    let issued = fs::read(data.join("issued.json")).unwrap();
    let issued: Issued = serde_json::from_slice(&issued).unwrap();
    for (stage, sequence) in [("waiting", 2), ("started", 3)] {
        let site = new_site();
        copy_directory(&data.join(stage).join("log"), &site.setup.directory(1));
        if data.join(stage).join("state").exists() {
            copy_directory(&data.join(stage).join("state"), &site.state_directory(1));
        }
        let nodes = start::<Raft, _>(&site, &state).await;
        assert!(emit(&nodes[0], 30).await > Index(1 << 50));
        for (index, is_kept) in [(issued.restored, true), (issued.lost, false)] {
            let level = ReadLevel::AtLeast(Index(index));
            let read = nodes[0].read_at(level, |_| ()).await;
            assert_eq!(read.is_ok(), is_kept, "{stage}, {index}: {read:?}");
        }
        let [restored, new] = deliver(&nodes, [10, 30]).await;
        assert_eq!(restored.idempotency_key, issued.key);
        assert_eq!(new.sequence, sequence);
        stop(nodes).await;
    }
}

#[test]
fn restored_directories_of_every_format_open() {
    quorate_tests::in_time(180, async {
        let temporary = tempfile::tempdir().unwrap();
        let current = std::env::var_os("QUORATE_WRITE_DATA")
            .map_or(temporary.path().to_owned(), PathBuf::from);
        let in_memory = |_: &Site, _| Jobs::<false>::default();
        write(&current.join("memory"), in_memory).await;
        write(&current.join("disk"), Site::state).await;
        let stored = quorate_tests::root().join("tests/cluster/services/data/a1548ed6");
        for data in [current, stored] {
            check(&data.join("memory"), in_memory).await;
            check(&data.join("disk"), Site::state).await;
        }
    });
}
