//! Parses a read level, for the flag `--level` and for the gateway's parameter `level`.

use quorate::ReadLevel;
use quorate::machine::Index;
use quorate_program::duration;

const LEVELS: &str =
    "write linearizable, lease, or a level with its value, such as stale:5s or at-least:17";

/// Returns the level that `text` names, or a message that says what to write.
pub(crate) fn parse(text: &str) -> Result<ReadLevel, String> {
    let text = text.trim().to_ascii_lowercase();
    match (text.as_str(), text.split_once([':', '='])) {
        ("linearizable", _) => Ok(ReadLevel::Linearizable),
        ("lease", _) => Ok(ReadLevel::Lease),
        (_, Some(("stale", lag))) => Ok(ReadLevel::Stale {
            max_lag: duration::seconds(lag)?,
        }),
        (_, Some(("at-least", index))) => match index.trim().parse() {
            Ok(index) => Ok(ReadLevel::AtLeast(Index(index))),
            Err(_) => Err(LEVELS.to_owned()),
        },
        _ => Err(LEVELS.to_owned()),
    }
}

/// Refuses the levels that partitions lack. A weaker read in their place would break a guarantee.
#[cfg(feature = "partitions")]
pub(crate) fn check_for_partitions(level: ReadLevel) -> Result<(), quorate_program::Explanation> {
    if matches!(level, ReadLevel::Linearizable) {
        return Ok(());
    }
    let cause = "partitions have only the read level linearizable";
    Err(quorate_program::Explanation::new(cause).with_remedy("leave out the level"))
}
