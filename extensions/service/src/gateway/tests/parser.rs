//! Properties of the parsers. To fuzz them for longer:
//! `QUORATE_FUZZ_SECONDS=600 cargo test --release -p quorate-service --lib fuzz -- --nocapture`.

use std::env;
use std::time::{Duration, Instant};

use proptest::collection::{hash_map, vec};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use quorate::machine::Payload;
use serde_json::Value;

use super::fixture::{Command, Query};
use crate::gateway::idempotency::unquote;
use crate::gateway::json::{parse, to_line};
use crate::gateway::requests::parse_level;

fn seeded(seed: u64) -> Config {
    Config {
        rng_seed: RngSeed::Fixed(seed),
        failure_persistence: None,
        ..Config::default()
    }
}

fn command() -> impl Strategy<Value = Command> {
    let finite = any::<u64>()
        .prop_map(f64::from_bits)
        .prop_filter("finite", |ratio| ratio.is_finite());
    let text = || vec(any::<char>(), 0..12).prop_map(String::from_iter);
    let leaf = prop_oneof![
        Just(Command::Reset),
        any::<u64>().prop_map(Command::Add),
        any::<usize>().prop_map(|bytes| Command::Count(Query::Text(bytes))),
        hash_map(text(), any::<u64>(), 0..3).prop_map(Command::AddAll),
        (text(), finite).prop_map(|(text, ratio)| Command::Note { text, ratio }),
    ];
    leaf.prop_recursive(4, 12, 3, |inner| vec(inner, 0..3).prop_map(Command::Nested))
}

proptest! {
    #![proptest_config(seeded(1))]

    #[test]
    fn command_as_editors_save_it_parses_to_same_command(command in command()) {
        let line = to_line(&command, "it").unwrap();
        prop_assert_eq!(line.iter().position(|byte| *byte == b'\n'), Some(line.len() - 1));
        let pretty = serde_json::to_string_pretty(&command).unwrap().replace('\n', "\r\n");
        let marked = format!("\u{feff}{pretty}\r\n");
        let little_endian = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big_endian = marked.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for body in [line.to_vec(), marked.into_bytes(), little_endian, big_endian] {
            prop_assert_eq!(&parse::<Command>(&body, "command").unwrap(), &command);
        }
    }

    #[test]
    fn command_that_is_cut_short_is_refused(command in command(), cut: Index) {
        let body = serde_json::to_vec(&command).unwrap();
        prop_assert!(parse::<Command>(&body[..cut.index(body.len())], "command").is_err());
    }

    #[test]
    fn number_that_is_not_finite_is_refused_at_any_depth(
        siblings in vec(command(), 0..4),
        ratio in prop_oneof![Just(f64::NAN), Just(f64::INFINITY), Just(f64::NEG_INFINITY)],
    ) {
        let note = Command::Note { text: String::new(), ratio };
        let nest = |inner, sibling| Command::Nested(vec![sibling, inner]);
        prop_assert!(to_line(&siblings.into_iter().fold(note, nest), "it").is_err());
        let map = std::collections::BTreeMap::from([(1, (Some(ratio as f32), 0))]);
        prop_assert!(to_line(&map, "it").is_err());
    }

    #[test]
    fn quoted_key_decodes_to_same_key(key in "[ -~]{0,40}") {
        let quoted = serde_json::to_vec(&key).unwrap();
        prop_assert_eq!(unquote(&quoted), Some(key.into_bytes()));
        prop_assert_eq!(unquote(&quoted[..quoted.len() - 1]), None);
    }
}

#[test]
fn nesting_beyond_127_levels_is_refused() {
    let nested = |levels| "[".repeat(levels) + &"]".repeat(levels);
    assert!(parse::<Value>(nested(127).as_bytes(), "command").is_ok());
    assert!(parse::<Value>(nested(128).as_bytes(), "command").is_err());
}

/// Any body is either refused with a short line of JSON, or is a command that passes unchanged
/// through the log and through the change stream.
fn check_any_input(body: &[u8]) {
    match parse::<Command>(body, "command") {
        Ok(command) => {
            let logged = Command::decode(command.clone().into_bytes().unwrap()).unwrap();
            let line = to_line(&logged, "it").unwrap();
            assert_eq!(parse::<Command>(&line, "command").unwrap(), command);
        }
        Err(error) => {
            let line = error.to_line();
            let json: Value = serde_json::from_str(&line).unwrap();
            assert_eq!(json["error"]["code"], "invalid_json");
            assert!(json["error"]["cause"].as_str().unwrap().len() < 2100);
        }
    }
    let _ = (unquote(body), parse_level(&String::from_utf8_lossy(body)));
}

/// Splices fragments into valid commands. `QUORATE_FUZZ_SECONDS` continues with further seeds for
/// that time.
#[test]
fn fuzz_mutated_commands_parse_or_are_refused() {
    let fragment = prop_oneof![
        vec(any::<u8>(), 0..3),
        r#"[\[\]{}",:\\ \n-]|[0-9]{1,25}|e-?[0-9]{1,4}|null|\\u[dD0][0-9a-f]{3}|stale:|\x{feff}"#
            .prop_map(String::into_bytes),
        (1..1500_usize).prop_map(|count| "é".repeat(count).into_bytes()),
        (1..80_usize).prop_map(|count| br#"{"Nested":["#.repeat(count)),
    ];
    let input = (command(), vec((any::<Index>(), 0..4_usize, fragment), 0..4));
    let time = env::var("QUORATE_FUZZ_SECONDS").map_or(Duration::ZERO, |time| {
        quorate_program::duration::seconds(&time).unwrap()
    });
    let start = Instant::now();
    let cases = 1000;
    for seed in 1.. {
        let config = Config {
            cases,
            ..seeded(seed)
        };
        let outcome = TestRunner::new(config).run(&input, |(command, edits)| {
            let mut body = serde_json::to_vec(&command).unwrap();
            for (at, removed, fragment) in edits {
                let at = at.index(body.len() + 1);
                body.splice(at..body.len().min(at + removed), fragment);
            }
            check_any_input(&body);
            Ok(())
        });
        assert!(outcome.is_ok(), "seed {seed}: {outcome:?}");
        if start.elapsed() >= time {
            return println!("{} inputs", seed * u64::from(cases));
        }
    }
}
