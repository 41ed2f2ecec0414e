//! The files of the command. The tests of the programs run clusters with these files.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use clap::Parser;

use super::*;

#[derive(Parser)]
struct Command {
    #[command(flatten)]
    options: CredentialsOptions,
}

fn run(directory: &Path, flags: &str) -> Result<Report, String> {
    let words = ["credentials", directory.to_str().unwrap()];
    let command = Command::try_parse_from(words.into_iter().chain(flags.split_whitespace()));
    let options = command.map_err(|error| error.to_string())?.options;
    options
        .run(Program::Service, Some("orders"))
        .map_err(|error| error.to_string())
}

fn files(directory: &Path) -> BTreeMap<String, String> {
    let entries = fs::read_dir(directory).unwrap().map(Result::unwrap);
    let read = |entry: fs::DirEntry| {
        (
            entry.file_name().into_string().unwrap(),
            fs::read_to_string(entry.path()).unwrap(),
        )
    };
    entries.map(read).collect()
}

#[test]
fn secrets_differ_and_only_their_owner_reads_them() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("my secrets");
    let text = run(&directory, "").unwrap().to_string();
    let files = files(&directory);
    let names = ["admin", "client", "member", "page", "read"].map(|it| format!("{it}.secret"));
    assert!(files.keys().eq(&names), "{files:?}");
    assert_eq!(files.values().collect::<BTreeSet<_>>().len(), 5);
    assert!(
        files
            .values()
            .all(|it| it.len() == 65 && !text.contains(it.trim()))
    );
    assert!(
        text.contains(&format!(
            "--secret-file '{}/member.secret'",
            directory.display()
        )),
        "{text}"
    );
    #[cfg(unix)]
    for path in names
        .iter()
        .map(|it| directory.join(it))
        .chain([directory.clone()])
    {
        use std::os::unix::fs::MetadataExt;
        assert_eq!(path.metadata().unwrap().mode() & 0o077, 0, "{path:?}");
    }
}

#[test]
fn secret_for_rotation_is_always_new() {
    let root = tempfile::tempdir().unwrap();
    assert_eq!(
        run(root.path(), "--secret next").unwrap().created,
        ["next.secret"]
    );
    let before = files(root.path());
    assert!(
        run(root.path(), "--secret next.secret")
            .unwrap_err()
            .contains("next.secret exists")
    );
    assert!(
        run(root.path(), "--secret ../next")
            .unwrap_err()
            .contains("invalid name")
    );
    assert_eq!(files(root.path()), before);
}

#[test]
fn nodes_in_any_form_have_their_hosts() {
    let values = [
        "1=10.0.0.1:7000, 02=https://DB2.example:2380/,[::2],fd00:0::2",
        "3,a=[::4]:1",
    ];
    let nodes = node::parse_all(&values.map(str::to_owned), Program::Service, Some("kv")).unwrap();
    let shown = nodes
        .iter()
        .map(|it| format!("{} {:?} {}", it.name, it.member_name, it.hosts.join(" ")));
    assert_eq!(
        shown.collect::<Vec<_>>(),
        [
            r#"1 Some("node-1.kv.quorate") 10.0.0.1"#,
            r#"2 Some("node-2.kv.quorate") db2.example ::2 fd00::2"#,
            r#"3 Some("node-3.kv.quorate") "#,
            "a None ::4",
        ]
    );
    for wrong in ["", "10.0.0.1", "1=", "1=0.0.0.0", "../a=b"] {
        assert!(
            node::parse_all(&[wrong.to_owned()], Program::Service, Some("kv")).is_err(),
            "{wrong}"
        );
    }
    assert!(node::parse_all(&["1=a".to_owned()], Program::Service, None).is_err());
}

#[cfg(feature = "tls")]
#[test]
fn run_after_interruption_adds_only_missing_files() {
    let flags = "--node 1=a,2=b --client app";
    let root = tempfile::tempdir().unwrap();
    let order = run(root.path(), flags).unwrap().created;
    assert_eq!(order.len(), 15);
    for written in 0..=order.len() {
        for name in &order[written..] {
            fs::remove_file(root.path().join(name)).unwrap();
        }
        let before = files(root.path());
        assert_eq!(run(root.path(), flags).unwrap().created, order[written..]);
        let after = files(root.path());
        assert!(before.iter().all(|(name, content)| after[name] == *content));
    }
}

#[cfg(feature = "tls")]
#[test]
fn request_that_does_not_fit_existing_files_writes_nothing() {
    let root = tempfile::tempdir().unwrap();
    let other = tempfile::tempdir().unwrap();
    for directory in [&root, &other] {
        run(directory.path(), "--node 1=a --client app").unwrap();
    }
    let refused = |flags: &str, cause: &str| {
        let before = files(root.path());
        let error = run(root.path(), flags).unwrap_err();
        assert!(error.contains(cause), "{flags}: {error}");
        assert_eq!(files(root.path()), before);
    };
    refused("--node 2=b,1=c", "node-1.pem exists");
    refused("--client app --permission admin", "client-app.pem exists");
    fs::remove_file(root.path().join("node-1-key.pem")).unwrap();
    refused("--node 1=a", "lacks its key");
    refused("--node 2=b,2=c", "two files");
    refused("--client ca --permission read", "belongs to an authority");
    refused("--node 2=b --authority /nowhere", "ca.pem is missing");
    fs::rename(
        other.path().join("ca-key.pem"),
        root.path().join("ca-key.pem"),
    )
    .unwrap();
    refused("--node 2=b", "does not belong to the key");
    fs::remove_file(root.path().join("ca-key.pem")).unwrap();
    refused("--node 2=b", "ca-key.pem is missing");
}

#[test]
fn certificate_for_reader_of_etcd_is_refused() {
    let root = tempfile::tempdir().unwrap();
    let words = [
        "",
        root.path().to_str().unwrap(),
        "--client=a",
        "--permission=read",
    ];
    let outcome = Command::parse_from(words).options.run(Program::Etcd, None);
    assert!(outcome.is_err_and(|error| error.cause.contains("does not limit")));
}

#[test]
fn existing_empty_secret_is_refused_and_nothing_is_written() {
    let root = tempfile::tempdir().unwrap();
    for content in ["", " \r\n"] {
        fs::write(root.path().join("client.secret"), content).unwrap();
        let error = run(root.path(), "").unwrap_err();
        assert!(error.contains("client.secret is empty"), "{error}");
        assert_eq!(files(root.path()).len(), 1);
    }
}
