//! `restore`, `recover`, the repair of a log, and their remedies.

use std::fs;
use std::path::{Path, PathBuf};

use quorate::NodeId;
use quorate::admin::EngineKind;
use quorate::engine::DefaultEngine;
use quorate::offline::{BackupHistory, NewMember, Until, restore_until};
use quorate_tests::files::{flip_byte, flip_in_segment};
use quorate_tests::process::Process;
use quorate_tests::wait::eventually;

use super::Shell;
use super::machines::{Counter, in_memory, on_disk};

/// The flags of a new cluster.
const NEW: &str = "--new-cluster b --initial-members 1";

/// Returns the files in `directory` that have this extension, sorted by name.
fn files(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory)
        .unwrap()
        .map(|file| file.unwrap().path());
    let mut paths: Vec<_> = paths
        .filter(|path| path.extension().is_some_and(|it| it == extension))
        .collect();
    paths.sort();
    paths
}

/// Archives the member of `shell` in `directory`, until `is_done`.
async fn archive(shell: &Shell, directory: &str, mut is_done: impl FnMut() -> bool) {
    let archiver = Process::start(&mut shell.command(&format!("archive {directory}")));
    eventually("the archive", async || is_done()).await;
    assert!(archiver.end_by("-TERM"));
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_and_recover_create_directory_of_state_on_disk() {
    let mut shell = Shell::new(&on_disk());
    let member = shell.serve(&on_disk(), "a", "data").await;
    shell.ok("call 1");
    shell.ok("backup backup");
    archive(&shell, "archive", || {
        shell.run("archive archive --list").code == 0
    })
    .await;
    shell.ok("snapshot");
    shell.ok("call 2");
    shell.ok("call 4");
    let lists_all = || shell.run("log archive").out.lines().count() == 2;
    archive(&shell, "archive", lists_all).await;
    member.stop().await;

    let time = shell.column("log archive", "time").remove(1);
    let time = time.as_str().unwrap();
    let store = shell.column("recover data", "store").remove(0);
    let accept = format!("--accept-loss-of {}", store.as_str().unwrap());
    let cases = [
        ("restore backup".to_owned(), "1"),
        (format!("restore archive --until {time}"), "3"),
        (format!("recover data {accept}"), "7"),
        (format!("recover data/log {accept}"), "7"),
    ];
    for (number, (command, total)) in cases.into_iter().enumerate() {
        let command = format!("{command} {NEW} --into new~{number}");
        let steps = shell.ok(&command);
        shell.fails(&command, 1, "holds the log of node 1 of cluster b");
        if number == 0 {
            // The shared mark of an interrupted restore lets the same command begin anew.
            fs::write(shell.path().join("new 0/log/RESTORING"), "").unwrap();
            shell.ok(&command);
        }
        let serve = format!(
            "stored serve --id 1 --data 'new {number}' --cluster b --peer 1=HOST:PORT --no-bootstrap\n"
        );
        assert!(steps.contains(&serve), "{steps}");
        assert!(
            !steps.contains("`quorate") && !steps.contains("Warning"),
            "{steps}"
        );
        assert!(steps.contains("stored add ID HOST:PORT"), "{steps}");
        assert!(steps.contains(" --engine "), "{steps}");
        let member = shell.serve(&on_disk(), "b", &format!("new {number}")).await;
        assert_eq!(shell.ok("query"), total, "{command}");
        member.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_warns_of_skipped_base_and_refuses_early_end() {
    let mut shell = Shell::new(&in_memory());
    let member = shell.serve(&in_memory(), "a", "data").await;
    let has_base = |name: &str| shell.run(&format!("archive {name} --list")).code == 0;
    archive(&shell, "archive", || has_base("archive")).await;
    shell.ok(r#"call {"Add":1}"#);
    archive(&shell, "later", || has_base("later")).await;
    shell.ok(r#"call {"Add":2}"#);
    let lists_all = || {
        shell
            .run("log archive --from 1h~ago")
            .out
            .contains("Add(2)")
    };
    archive(&shell, "archive", lists_all).await;
    member.stop().await;

    let later = files(&shell.path().join("later"), "base").remove(0);
    let damaged = shell
        .path()
        .join("archive")
        .join(later.file_name().unwrap());
    fs::copy(later, &damaged).unwrap();
    flip_byte(&damaged, fs::metadata(&damaged).unwrap().len() - 1);

    let restore = |until: &str| format!("restore archive --until {until} {NEW} --into new");
    let refused = shell.run(&restore("2200-01-01T00:00:00Z"));
    assert!(
        refused.code == 1 && refused.err.contains("may lack writes"),
        "{}",
        refused.err
    );
    let (_, position) = refused.err.split_once("use the position ").unwrap();
    let steps = shell.ok(&restore(position.split(',').next().unwrap()));
    assert!(
        steps.contains("Warning: a damaged base is skipped"),
        "{steps}"
    );
    let _member = shell.serve(&in_memory(), "b", "new").await;
    assert_eq!(shell.ok("query Total"), "3");
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_and_archive_of_other_service_are_refused() {
    let mut shell = Shell::new(&on_disk());
    let member = shell.serve(&on_disk(), "a", "data").await;
    shell.ok("call 1");
    shell.ok("backup backup");
    let has_base = || shell.run("archive archive --list").code == 0;
    archive(&shell, "archive", has_base).await;
    member.stop().await;

    let other = Shell::new(&in_memory());
    for source in ["backup", "archive"] {
        let source = shell.path().join(source);
        let source = source.display();
        for command in [
            format!("restore {source} {NEW} --into new"),
            format!("replay {source}"),
            format!("rehearse {source}"),
        ] {
            other.fails(&command, 1, "its commands have another schema");
        }
    }
    let new = other.path().join("new");
    assert!(!new.exists());

    let history = BackupHistory::open(shell.path().join("backup")).unwrap();
    let engine = EngineKind::of::<DefaultEngine>();
    let member = NewMember::new("b", NodeId(1), [], new);
    let restored = restore_until(history, Until::End, engine, &member, Counter::default());
    let error = restored.await.err().unwrap().to_string();
    assert!(
        error.contains("its commands have another schema"),
        "{error}"
    );
}

#[test]
fn restore_of_backup_of_partitions_names_its_command() {
    let shell = Shell::new(&in_memory());
    fs::write(shell.path().join("backup"), b"QRMPART\n and its header").unwrap();
    let remedy = "use `quorate partitions restore`";
    shell.fails(&format!("restore backup {NEW} --into new"), 1, remedy);
    shell.fails("backup --check backup", 1, remedy);
}

#[tokio::test(flavor = "multi_thread")]
async fn remedies_for_damaged_log_name_service_and_work() {
    let mut shell = Shell::new(&in_memory());
    let member = shell.serve(&in_memory(), "a", "data").await;
    shell.ok(r#"call {"Note":"needle"}"#);
    shell.ok(r#"call {"Add":1}"#);
    member.stop().await;
    let data = shell.path().join("data");
    quorate_tests::files::copy_directory(&data, &shell.path().join("copy"));
    shell.fails("log verify copy", 1, "`counter log accept-moved`");
    shell.fails("archive tmp --list", 1, "`counter recover`");

    flip_in_segment(&data, b"needle");
    assert!(shell.ok("log quarantine data").contains("`counter status`"));
    shell.fails("recover data", 1, "is quarantined");
    shell.fails("log verify data", 2, "`counter log truncate`");
    for path in [
        files(&data, "aside"),
        files(&data.join("snapshots"), "aside"),
    ]
    .concat()
    {
        fs::rename(&path, path.with_extension("").with_extension("")).unwrap();
    }
    let shown = shell.ok("log truncate data");
    let store = shown.rsplit(' ').next().unwrap();
    let done = shell.ok(&format!("log truncate data --accept-loss-of {store}"));
    assert!(done.ends_with("counter recover data"), "{done}");
    shell.ok("recover data");
}
