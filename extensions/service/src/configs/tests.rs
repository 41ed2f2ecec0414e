//! Tests of the flags for the library's options.

use std::time::Duration;

use clap::Command;
use quorate::config::LeaderPlacement;

use super::*;

fn read(words: &[&str]) -> Result<Configs, String> {
    let mut configs = Configs::default();
    let command = Command::new("").no_binary_name(true).args(configs.flags());
    let matches = command.try_get_matches_from(words);
    configs.read(&matches.map_err(|error| error.to_string())?);
    Ok(configs)
}

#[test]
fn flags_of_each_type_set_their_options() {
    let configs = read(&[
        "--node.heartbeat=50ms",
        "--node.keep-bytes=1GiB",
        "--node.snapshot-every-entries=10k",
        "--node.idempotency-keys-max=36000000",
        "--node.manual-finalize=yes",
        "--node.leader-placement=Latency",
        "--node.preferred-zone= east\r",
        "--transport.bulk-bytes-per-second-max=1MiB",
    ])
    .unwrap();
    let expected = NodeConfig::default()
        .heartbeat(Duration::from_millis(50))
        .keep_bytes(1 << 30)
        .snapshot_every_entries(10_000)
        .idempotency_keys_max(36_000_000)
        .manual_finalize(true)
        .leader_placement(LeaderPlacement::Latency)
        .preferred_zone(Some("east".to_owned()));
    assert_eq!(configs.node, expected);
    assert_eq!(configs.transport.bulk_bytes_per_second_max, Some(1 << 20));
}

#[test]
fn defaults_given_as_flags_change_nothing() {
    let with_default = |flag: &Arg| {
        let default = flag.get_default_values().first()?.to_str()?;
        Some(format!("--{}={default}", flag.get_long()?))
    };
    let flags = Configs::default().flags();
    let words: Vec<_> = flags.iter().filter_map(with_default).collect();
    assert!(words.len() > 60, "{words:?}");
    let configs = read(&words.iter().map(String::as_str).collect::<Vec<_>>()).unwrap();
    assert_eq!(format!("{configs:?}"), format!("{:?}", Configs::default()));
}

#[test]
fn flag_that_is_not_given_keeps_later_change() {
    let mut configs = Configs::default();
    let command = Command::new("").args(configs.flags());
    configs.node.leader_priority = 7;
    configs.read(&command.get_matches_from([""]));
    assert_eq!(configs.node.leader_priority, 7);
}

#[test]
fn invalid_value_fails_with_accepted_form() {
    for (word, remedy) in [
        ("--node.heartbeat=100", "with its unit"),
        ("--node.batch-delay-max=1s", "write 0 ms to 100 ms"),
        ("--node.leader-priority=256", "at most 255"),
        ("--log.segment-bytes=1.5", "number of bytes"),
        ("--node.apply-on=pool", "thread or inline"),
    ] {
        let message = read(&[word]).unwrap_err();
        assert!(message.contains(remedy), "{word}: {message}");
    }
}

#[test]
fn options_that_conflict_fail_with_name_of_flag() {
    let error = read(&["--node.heartbeat=2s"]).unwrap().check().unwrap_err();
    assert!(error.cause.starts_with("--node."), "{error}");
}

/// A new option with an unknown type would silently get no flag.
#[test]
fn options_without_flag_are_known() {
    fn names<C: Options>(section: &'static str) -> impl Iterator<Item = String> {
        C::ALL.iter().map(|field| flag_name(section, field.name))
    }
    let flags = Configs::default().flags();
    let missing: Vec<_> = names::<NodeConfig>("node")
        .chain(names::<FileLogConfig>("log"))
        .chain(names::<TcpConfig>("transport"))
        .chain(names::<ClientListenerConfig>("client-port"))
        .chain(names::<ArchiverConfig>("archiver"))
        .filter(|name| !flags.iter().any(|flag| flag.get_id() == name.as_str()))
        .collect();
    assert_eq!(
        missing,
        [
            "node.labels",
            "node.rejoin-if-empty",
            "node.seed",
            "log.inline",
            "log.confirmed"
        ]
    );
}

#[test]
fn help_of_option_with_link_has_only_its_label() {
    let text = plain_text(" See [`Lagging`](crate::Error::Lagging), [`Busy`] and a[0.");
    assert_eq!(text, "See `Lagging`, `Busy` and a[0.");
}
