//! Tests of settings from files and from the environment.

use std::fs;
use std::time::{Duration, Instant};

use clap::{Args, FromArgMatches};
use proptest::prelude::*;
use proptest::test_runner::{RngSeed, TestRunner};

use super::*;
use crate::{Configs, MemberOptions};

const FILE: &str = "id = 1\ndata = 'file'\ncluster = 'shop'\npeer = '1=a:7000'\n";

fn serve() -> Command {
    let command = MemberOptions::augment_args(Command::new("serve"));
    // The flags of a service may have aliases.
    let command = command.mut_arg("zone", |flag| flag.alias("region"));
    let port = Arg::new("port").long("port");
    let command = command.arg(port.value_parser(value_parser!(u16)));
    let command = command.arg(Arg::new("client-ca").long("client-ca"));
    configurable(command.args(Configs::default().flags()), "my-shop")
}

/// Parses `my-shop serve --config FILE`, with further `words` and with `variables`.
fn read(
    file: impl AsRef<[u8]>,
    variables: &[(&str, &str)],
    words: &[&str],
) -> Result<(MemberOptions, Configs), String> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("shop.toml");
    fs::write(&path, file).unwrap();
    let variables = variables
        .iter()
        .map(|(name, value)| (name.into(), value.into()));
    let start = ["my-shop", "serve", "--config", path.to_str().unwrap()];
    let words = start.iter().chain(words).map(OsString::from).collect();
    let root = Command::new("my-shop").subcommand(serve());
    let matches = parse_in(root, &Environment::new("my-shop", variables), words);
    let matches = matches.map_err(|error| error.to_string())?;
    let matches = matches.subcommand_matches("serve").unwrap();
    let mut configs = Configs::default();
    configs.read(matches);
    Ok((MemberOptions::from_arg_matches(matches).unwrap(), configs))
}

fn peers(options: &MemberOptions) -> String {
    let peers = options.peers.iter();
    let peers: Vec<_> = peers
        .map(|it| format!("{}={}", it.id, it.address))
        .collect();
    peers.join(",")
}

#[test]
fn flag_overrides_variable_and_variable_overrides_file() {
    let file = format!("{FILE}zone = 'file'\njoin = true\n[node]\nheartbeat = '10ms'");
    let variables = [
        ("MY_SHOP_DATA", "variable"),
        ("MY_SHOP_ZONE", "variable\r"),
        ("MY_SHOP_JOIN", "false"),
        ("MY_SHOP_PEER", "2=b:7000"),
        ("MY_SHOP_CLUSTER", " "),
        ("MY_SHOP_NODE_HEARTBEAT", "20ms"),
        ("MY_SHOP_PORT", "tcp://10.0.0.1:6400"),
    ];
    let words = ["--data", "flag", "--peer", "3=c:7000"];
    let (options, configs) = read(file, &variables, &words).unwrap();
    assert_eq!(options.data, PathBuf::from("flag"));
    assert_eq!(peers(&options), "3=c:7000", "lists are not merged");
    assert_eq!(options.common.zone.as_deref(), Some("variable"));
    assert_eq!(options.common.cluster, "shop");
    assert!(!options.join);
    assert_eq!(configs.node.heartbeat, Duration::from_millis(20));
}

#[test]
fn list_in_any_toml_form_gives_same_peers() {
    for form in [
        "peer = '1=a:7000, 2=b:7000'",
        "peer = ['1=a:7000', '2=b:7000',]",
        "peer = { 1 = 'a:7000', 2 = 'b:7000' }",
        "[peer]\n1 = 'a:7000'\n2 = 'http://b:7000'",
    ] {
        let file = format!("id = 0x1\ndata = 'd'\ncluster = 'shop'\n{form}");
        let (options, _) = read(file, &[], &[]).unwrap();
        assert_eq!(peers(&options), "1=a:7000,2=b:7000", "{form}");
    }
}

#[test]
fn file_in_any_encoding_gives_same_settings() {
    let text = format!("# Müller\n{FILE}peer_listen = 7000\nnode.keep_bytes = 1_024\n");
    let text = text.replace('\n', "\r\n");
    let utf_16 = format!("\u{feff}{text}");
    let utf_16 = utf_16.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for saved in [format!("\u{feff}{text}").into_bytes(), utf_16, text.into()] {
        let (options, configs) = read(saved, &[], &[]).unwrap();
        assert_eq!(options.peer_listen.as_deref(), Some(":7000"));
        assert_eq!(configs.node.keep_bytes, 1024);
    }
}

#[test]
fn mistake_in_file_fails_with_line_and_remedy() {
    for (mistake, expected) in [
        (
            "secret-fiel = 's'",
            "line 5: unknown key \"secret-fiel\"; did you mean secret-file?",
        ),
        ("heartbeat = '1s'", "did you mean heartbeat, under [node]?"),
        (
            "[node]\nheartbaet = '1s'",
            "line 6: unknown key \"node.heartbaet\"; did you mean heartbeat?",
        ),
        (
            "[node]\nsecret-file = 's'",
            "did you mean secret-file, above the first [section]?",
        ),
        (
            "[nodes]\nheartbeat = '1s'",
            "did you mean the section [node]?",
        ),
        ("xyz = 1", "--help-all lists the settings"),
        (
            "[node]\n\nheartbeat = 100",
            "line 7: invalid value \"100\" for node.heartbeat: write a time with its unit",
        ),
        (
            "engine = 'zab'",
            "line 5: invalid value \"zab\" for engine: write one of ",
        ),
        ("join = 'maybe'", "write true or false"),
        ("zone = ['a', 'b']", "zone takes a single value"),
        ("zone = 2027-01-01", "write the value of zone in quotes"),
        ("archive = ''", "write a value, or leave the setting out"),
        ("archive = '~/archive'", "write the whole path"),
        ("peers = '2=b:7000'", "did you mean peer?"),
        ("zone = 'a'\nregion = 'b'", "line 6: zone is also set by "),
        ("zone = east", "line 5: "),
        ("zone: east", "the file is TOML"),
        ("seeds = 'a:7000'\nexpect = 3", "is set by "),
    ] {
        let message = read(format!("{FILE}{mistake}"), &[], &[]).unwrap_err();
        assert!(message.contains(expected), "{mistake}: {message}");
        assert!(message.contains("shop.toml, line "), "{mistake}: {message}");
    }
}

#[test]
fn file_beyond_limit_or_binary_is_refused() {
    let large = format!("{FILE}#{}", "x".repeat(1 << 20));
    assert!(
        read(large, &[], &[])
            .unwrap_err()
            .contains("larger than 1 MiB")
    );
    assert!(
        read([0x80, 1, 2], &[], &[])
            .unwrap_err()
            .contains("save it as UTF-8")
    );
}

#[test]
fn mistake_in_variable_fails_with_its_name() {
    for (variable, expected) in [
        (
            ("MY_SHOP_ID", "one"),
            "MY_SHOP_ID: invalid value \"one\" for id",
        ),
        (
            ("MY_SHOP_SECRETFILE", "s"),
            "did you mean MY_SHOP_SECRET_FILE?",
        ),
        (
            ("MY_SHOP_CLIENT_CA_FILE", "ca.pem"),
            "did you mean MY_SHOP_CLIENT_CA?",
        ),
        (
            ("MY_SHOP_CLIENT_SECRET", "s"),
            "did you mean MY_SHOP_CLIENT_SECRET_FILE?",
        ),
        (("MY_SHOP_CONFIG_FILE", "f"), "did you mean MY_SHOP_CONFIG?"),
        (("MY_SHOP_REGION", "b"), "are the same setting"),
    ] {
        let message = read(FILE, &[variable, ("MY_SHOP_ZONE", "a")], &[]).unwrap_err();
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn variable_that_would_lose_credential_is_refused_unless_credential_is_given() {
    for (variable, expected) in [
        (("MY_SHOP_CLIENT_SECRET_FILE", " "), "_FILE is empty"),
        (
            ("MY_SHOPS_CLIENT_SECRET_FILE", "s"),
            "mean MY_SHOP_CLIENT_SECRET_FILE?",
        ),
        (
            ("QUORATE_CLIENT_SECRET_FILE", "s"),
            "mean MY_SHOP_CLIENT_SECRET_FILE?",
        ),
    ] {
        let message = read(FILE, &[variable], &[]).map(drop).unwrap_err();
        assert!(message.contains(expected), "{message}");
        read(FILE, &[variable], &["--client-secret-file", "s"]).unwrap();
        read(format!("{FILE}client-secret-file = 's'"), &[variable], &[]).unwrap();
    }
}

#[test]
fn template_with_defaults_uncommented_changes_nothing() {
    let template = template(&serve());
    let (_, sections) = template.split_once("[node]\n").unwrap();
    let is_placeholder = |value: &str| value.contains('|') || value.starts_with(char::is_uppercase);
    let uncomment = |line: &str| match line.split_once(" = ") {
        Some((key, value)) if !key.contains(' ') && !is_placeholder(value.trim_matches('"')) => {
            format!("{}\n", &line[1..])
        }
        _ => format!("{line}\n"),
    };
    let sections: String = sections.lines().map(uncomment).collect();
    assert!(sections.contains("\nheartbeat = \"100ms\"\n"), "{sections}");
    let (_, configs) = read(format!("{FILE}[node]\n{sections}"), &[], &[]).unwrap();
    assert_eq!(format!("{configs:?}"), format!("{:?}", Configs::default()));
    assert!(
        file::parse(&serve(), "template", &template)
            .unwrap()
            .is_empty()
    );
}

fn seeded(seed: u64) -> TestRunner {
    TestRunner::new(ProptestConfig {
        rng_seed: RngSeed::Fixed(seed),
        failure_persistence: None,
        cases: 64,
        ..ProptestConfig::default()
    })
}

#[test]
fn any_text_in_file_reaches_its_flag_unchanged() {
    let property = |text: String| {
        let escaped: String = text
            .chars()
            .flat_map(|sign| format!("\\U{:08x}", u32::from(sign)).into_bytes())
            .map(char::from)
            .collect();
        let (options, _) = read(format!("{FILE}archive = \"{escaped}\""), &[], &[]).unwrap();
        prop_assert_eq!(options.archive, Some(PathBuf::from(text)));
        Ok(())
    };
    seeded(1)
        .run(&"(--|=|[^~\\x00])[^\\x00]{0,12}", property)
        .unwrap();
}

/// Runs for `QUORATE_FUZZ_SECONDS`, or for a fixed number of cases.
#[test]
fn fuzz_mutated_file_parses_or_names_line() {
    let seconds = env::var("QUORATE_FUZZ_SECONDS").map_or(0, |it| it.parse().unwrap());
    let end = Instant::now() + Duration::from_secs(seconds);
    let command = serve();
    let valid =
        format!("{FILE}join = true\nlabel.a = 1.5\n[node]\nheartbeat = '1s'\nkeep-bytes = 0x10\n");
    let edit = (
        0..valid.len(),
        "[\\[\\]{}=.,'\"\n#_a-z0-9ü-]{0,4}",
        0..4_usize,
    );
    let property = |edits: Vec<(usize, String, usize)>| {
        let mut signs: Vec<char> = valid.chars().collect();
        for (at, inserted, removed) in edits {
            let at = at.min(signs.len());
            signs.splice(at..signs.len().min(at + removed), inserted.chars());
        }
        if let Err(message) = file::parse(&command, "f", &String::from_iter(signs)) {
            prop_assert!(message.starts_with("f, line "), "{}", message);
        }
        Ok(())
    };
    let edits = prop::collection::vec(edit, 1..4);
    for seed in (0..).take_while(|seed| *seed < 8 || Instant::now() < end) {
        seeded(seed).run(&edits, property).unwrap();
    }
}
