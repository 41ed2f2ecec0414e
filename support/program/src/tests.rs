//! Tests of all parsers: tables of accepted and rejected values, properties, and a fuzzer.

use std::env;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{CommandFactory, Parser, Subcommand};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use tracing::Level;

use crate::logging::parse_filter;
use crate::variables::Variables;
use crate::{LogFormat, LogOptions, address, command_line, duration, list, name, printable, size};

#[test]
fn duration_in_usual_forms_parses_exactly() {
    for (text, millis) in [
        ("30", 30_000),
        ("0.25", 250),
        ("1e-3", 1),
        ("1.5s", 1500),
        ("1.5h", 5_400_000),
        ("5M", 300_000),
        ("1000000ns", 1),
        ("1000us", 1),
        ("1w", 604_800_000),
        ("500ms", 500),
        ("2000\u{b5}s", 2),
        ("1h30m", 5_400_000),
        (" 1 h 30 MIN\r", 5_400_000),
        ("1d", 86_400_000),
        ("2 weeks", 1_209_600_000),
        ("0s", 0),
    ] {
        assert_eq!(
            duration::seconds(text),
            Ok(Duration::from_millis(millis)),
            "{text}"
        );
    }
    assert_eq!(duration::milliseconds("30"), Ok(Duration::from_millis(30)));
    assert_eq!(duration::hours("1.5"), Ok(Duration::from_mins(90)));
    for wrong in [
        "",
        "s",
        ".",
        "-5m",
        "1h30",
        "1 2",
        "1..5s",
        "1,5s",
        "1,000ms",
        "5m ago",
        "1y",
        "18446744073709551615s1000ms",
        "5x",
        "1mo",
        "NaN",
        "1e99",
        "99999999999999999999h",
    ] {
        assert!(
            duration::seconds(wrong).is_err_and(|message| message.contains("such as 1.5s")),
            "{wrong}"
        );
    }
}

#[test]
fn size_in_redis_and_kubernetes_units_parses() {
    for (text, bytes) in [
        ("1048576", 1 << 20),
        ("64k", 64_000),
        ("64kb", 64 << 10),
        ("1Ki", 1 << 10),
        ("1MB", 1 << 20),
        ("512Mi\r", 512 << 20),
        ("1 MiB", 1 << 20),
        ("2g", 2_000_000_000),
        ("1.5GB", 3 << 29),
        ("1.1Ki", 1126),
        ("1Ti", 1 << 40),
        ("1e6", 1_000_000),
        ("7B", 7),
    ] {
        assert_eq!(size::bytes(text), Ok(bytes), "{text}");
    }
    for wrong in [
        "",
        "MB",
        "1.5",
        "1,5MB",
        "-1",
        "1Mb1",
        "1x",
        "1Ei",
        "18446744073709551616",
        "99999999999g",
    ] {
        assert!(
            size::bytes(wrong).is_err_and(|message| message.contains("512Mi")),
            "{wrong}"
        );
    }
    assert_eq!(
        ["10_000", "10k", " 1e4\r", "0.01M"].map(size::count),
        [10_000; 4].map(Ok)
    );
    assert!(
        ["", "1.5", "1Ki", "1m", "-1"]
            .into_iter()
            .all(|wrong| size::count(wrong).is_err())
    );
}

#[test]
fn address_with_port_alone_depends_on_its_use() {
    for text in ["7000", ":7000", "http://:7000/", "tcp://:7000", " 7000\r"] {
        assert_eq!(
            address::listen(text).as_deref(),
            Ok("0.0.0.0:7000"),
            "{text}"
        );
        assert_eq!(
            address::connect(text).as_deref(),
            Ok("127.0.0.1:7000"),
            "{text}"
        );
        assert!(
            address::advertised(text).is_err_and(|message| message.contains("HOST:7000")),
            "{text}"
        );
    }
    for (text, alone) in [("7000", "127.0.0.1:7000"), ("*:7000", "0.0.0.0:7000")] {
        let parsed = address::listen_or_port(text).unwrap();
        assert_eq!(address::complete(&parsed, false), alone);
        assert_eq!(address::complete(&parsed, true), "0.0.0.0:7000");
    }
    assert_eq!(address::listen("*:7000").as_deref(), Ok("0.0.0.0:7000"));
    for parse in [address::listen, address::connect, address::advertised] {
        assert_eq!(parse("HTTP://node-1:7000/").as_deref(), Ok("node-1:7000"));
        assert_eq!(parse("tcp://[::1]:7000").as_deref(), Ok("[::1]:7000"));
        assert_eq!(parse("::1:7000").as_deref(), Ok("[::1]:7000"));
        for wrong in [
            "",
            "node-1",
            "70000",
            "https://node-1:7000",
            "http://node-1:7000/path",
        ] {
            assert!(
                parse(wrong).is_err_and(|message| message.contains("write ")),
                "{wrong}"
            );
        }
    }
    assert!(address::listen("0").is_ok() && address::connect("0").is_err());
}

#[test]
fn list_of_pairs_keeps_spaces_in_keys() {
    assert_eq!(list::split("1 = a:1 2=b:1,\r"), ["1=a:1", "2=b:1"]);
    assert_eq!(
        list::split("first member=a:1, second member=b:1"),
        ["first member=a:1", "second member=b:1"]
    );
    assert_eq!(list::split(" ,\r\n"), [""; 0]);
}

#[test]
fn name_keeps_whitespace_only_in_quotes() {
    for (text, parsed) in [
        ("kv\r", "kv"),
        (" a b ", "a b"),
        ("\"kv\\r\"", "kv\r"),
        ("\"kv \"\r", "kv "),
        ("\"kv\"", "\"kv\""),
        ("\"", "\""),
    ] {
        assert_eq!(name::parse(text), parsed, "{text:?}");
    }
}

#[test]
fn log_filter_has_level_info_for_other_targets() {
    let targets = parse_filter("quorate_raft hyper=debug,\r").unwrap();
    assert!(
        targets.would_enable("quorate_raft::log", &Level::TRACE)
            && targets.would_enable("hyper", &Level::DEBUG)
    );
    for (text, level) in [
        ("", Level::INFO),
        ("hyper=debug", Level::INFO),
        ("verbose", Level::INFO),
        ("WARN", Level::WARN),
        ("debug hyper=warn", Level::DEBUG),
    ] {
        assert_eq!(
            parse_filter(text).unwrap().default_level(),
            Some(level.into()),
            "{text}"
        );
    }
    assert!(parse_filter("quorate=loud").is_err());
}

#[derive(Parser, Debug)]
struct Options {
    #[arg(short, long, alias = "endpoints", value_delimiter = ',', global = true)]
    endpoint: Vec<String>,
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand, Debug)]
enum Action {
    Serve {
        id: u64,
        #[arg(long)]
        data: PathBuf,
        #[command(flatten)]
        log: LogOptions,
    },
    Send {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<String>,
    },
}

fn parse(words: &[&str]) -> Result<Options, clap::Error> {
    command_line::try_parse(Options::command(), ["program"].iter().chain(words))
}

#[test]
fn command_line_refuses_near_miss_of_variable_that_subcommand_reads() {
    let parse = |words: &str, name: &str| {
        let variables = Variables::new([(name, "json")]);
        command_line::try_match_in(Options::command(), &variables, words.split(' '))
    };
    let serve = "program serve 1 --data d";
    let message = parse(serve, "QUORATE_LOGFORMAT").unwrap_err().to_string();
    assert!(message.contains("mean QUORATE_LOG_FORMAT?"), "{message}");
    parse(serve, "QUORATE_SEEDS").unwrap();
    parse("program send", "QUORATE_LOGFORMAT").unwrap();
}

#[test]
fn command_line_cleans_lists_and_numbers_but_not_paths() {
    let words = [
        "-e",
        "a b,",
        "serve\r",
        "3\r",
        "--data",
        "d\r",
        "--endpoints=c,\r",
        "--log-format",
        "JSON\r",
        "--json\r",
    ];
    let options = parse(&words).unwrap();
    assert!(options.json && options.endpoint == ["c"], "{options:?}");
    let Action::Serve { id: 3, data, log } = options.action else {
        panic!("{options:?}")
    };
    assert_eq!(
        (data, log.log_format),
        (PathBuf::from("d\r"), LogFormat::Json)
    );
    assert_eq!(parse(&["-e", "a b,", "send"]).unwrap().endpoint, ["a", "b"]);
}

#[test]
fn command_line_leaves_trailing_words_unchanged() {
    for sent in [&["SET", "--endpoint", "a b,\r"][..], &["SET", "--json\r"]] {
        let action = parse(&[&["send"], sent].concat()).unwrap().action;
        assert!(
            matches!(&action, Action::Send { words } if words == sent),
            "{action:?}"
        );
    }
}

fn seeded(seed: u64) -> Config {
    Config {
        rng_seed: RngSeed::Fixed(seed),
        failure_persistence: None,
        ..Config::default()
    }
}

proptest! {
    #![proptest_config(seeded(1))]

    #[test]
    fn duration_of_several_units_is_their_sum(hours: u16, minutes: u16, millis: u32, space in "[ \t]?") {
        let text = format!("{hours}{space}h{space}{minutes}m{}.{:03}s\r", millis / 1000, millis % 1000);
        let sum = (u64::from(hours) * 60 + u64::from(minutes)) * 60_000 + u64::from(millis);
        prop_assert_eq!(duration::seconds(&text), Ok(Duration::from_millis(sum)));
    }

    #[test]
    fn duration_as_messages_print_it_parses_back(nanos: u64, shift in 0..64_u32) {
        let time = Duration::from_nanos(nanos >> shift);
        prop_assert_eq!(duration::hours(&format!("{time:?}")), Ok(time));
    }

    #[test]
    fn size_is_exact_or_rejected(number: u64, shift in 0..64_u32, power in 1..=4_u32, suffix in "(b|B|i|iB)?") {
        let number = number >> shift;
        let prefix = ["k", "M", "g", "T"][power as usize - 1];
        let unit = if suffix.is_empty() { 1000_u64 } else { 1024 }.pow(power);
        prop_assert_eq!(size::bytes(&format!("{number}{prefix}{suffix}")).ok(), number.checked_mul(unit));
    }

    #[test]
    fn list_with_any_separators_has_the_same_items(
        items in prop::collection::vec(("[a-z:0-9]{1,8}", "[, \t\r\n]{1,3}"), 0..6), key in "(1=)?"
    ) {
        let text = items.iter().fold(String::new(), |text, (item, separator)| text + &key + item + separator);
        let expected: Vec<_> = items.iter().map(|(item, _)| format!("{key}{item}")).collect();
        prop_assert_eq!(list::split(&text), expected);
    }
}

/// Asserts the properties that hold for any input. A panic fails the test, too.
fn check_any_input(text: &str) {
    let padded = format!(" {text}\r");
    assert_eq!(duration::seconds(text), duration::seconds(&padded));
    assert_eq!(
        (size::bytes(text), size::count(text)),
        (size::bytes(&padded), size::count(&padded))
    );
    assert_eq!(name::parse(text), name::parse(&padded));
    for parse in [address::listen, address::connect, address::advertised] {
        if let Ok(address) = parse(text) {
            assert_eq!(parse(&address).as_ref(), Ok(&address));
        }
    }
    let items = list::split(text);
    assert_eq!(list::split(&items.join(",")), items);
    assert!(!printable(text).contains(char::is_control));
    let _ = (
        parse_filter(text),
        parse(&text.split(' ').collect::<Vec<_>>()),
    );
}

/// Joins fragments of valid values at random. `QUORATE_FUZZ_SECONDS` continues with further seeds
/// for that time.
#[test]
fn fuzz_parsers_keep_their_properties() {
    let fragment = prop_oneof![
        "[0-9]{1,3}",
        "[0-9]{17,40}",
        "[-+._e ,=:/*%\"\r\n\\[\\]\\\\]",
        "ns|ms|s|m|h|d|w|k|Mi|GB|t|http://|tcp://|::1|node|info|quorate",
        " (serve|send|-e|--endpoint|--data|--json|--)[ =]",
        any::<char>().prop_map(String::from),
    ];
    let input = prop::collection::vec(fragment, 0..8).prop_map(|fragments| fragments.concat());
    let time = env::var("QUORATE_FUZZ_SECONDS")
        .map_or(Duration::ZERO, |time| duration::seconds(&time).unwrap());
    let start = Instant::now();
    let cases = 2000;
    for seed in 1.. {
        let outcome = TestRunner::new(Config {
            cases,
            ..seeded(seed)
        })
        .run(&input, |text| {
            check_any_input(&text);
            Ok(())
        });
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
        if start.elapsed() >= time {
            return println!("{} inputs", seed * u64::from(cases));
        }
    }
}

#[test]
fn node_id_is_any_unsigned_number() {
    for (text, id) in [("0", 0), (" 7\r", 7), ("18446744073709551615", u64::MAX)] {
        assert_eq!(crate::node_id(text), Ok(id));
    }
    for text in ["", "-1", "node-3", "18446744073709551616"] {
        assert!(crate::node_id(text).is_err(), "{text:?}");
    }
}

#[test]
fn connect_address_bare_port_is_loopback() {
    let inputs = ["6401", ":6401", "localhost:6401", "tcp://10.0.0.1:6401/"];
    let expected_values = [
        "127.0.0.1:6401",
        "127.0.0.1:6401",
        "localhost:6401",
        "10.0.0.1:6401",
    ];
    assert_eq!(
        inputs.map(address::connect),
        expected_values.map(|it| Ok(it.to_owned()))
    );
    for wrong in ["", "node-1", "0", "node-1:0"] {
        assert!(
            address::connect(wrong).is_err_and(|message| message.contains("write ")),
            "{wrong}"
        );
    }
}

#[test]
fn listen_address_bare_port_keeps_no_host() {
    let inputs = [
        "7000",
        ":7000",
        "*:7000",
        "0.0.0.0:7000",
        "[::1]:7000",
        "tcp://node-1:7000/",
    ];
    let expected_values = [
        ":7000",
        ":7000",
        "0.0.0.0:7000",
        "0.0.0.0:7000",
        "[::1]:7000",
        "node-1:7000",
    ];
    assert_eq!(
        inputs.map(address::listen_or_port),
        expected_values.map(|it| Ok(it.to_owned()))
    );
    for wrong in ["", "node-1", "70000", "node-1:port"] {
        assert!(address::listen_or_port(wrong).is_err(), "{wrong}");
    }
}
