//! Formats the output of `quorate log` as text or JSON.

use quorate_consensus_api::{Entry, GroupId, Op, StorageError};
use quorate_text::printable;
use serde_json::json;

use crate::inspect::{BatchSummary, SegmentSummary, Stop, Verdict, entries_in};

/// Formats the result of `verify`.
pub(crate) fn verdict(found: &Verdict, json: bool) -> String {
    let summary = &found.outline;
    let store = found.store;
    let groups = found.groups().filter(|(group, ..)| *group != GroupId::ZERO);
    if json {
        let groups = groups.map(|(group, store, summary)| {
            json!({
                "group": group.0, "store": store.to_string(), "entries": entries_in(summary), "last": summary.last().0,
                "compacted": summary.compacted.0,
            })
        });
        return json!({
            "clean": true, // a damaged log yields an error instead
            "unfinished_batch": found.is_torn,
            "lost_tail": found.has_lost_tail,
            "copied": found.copied.is_some(),
            "store": store.to_string(),
            "segments": found.segments,
            "entries": found.entries,
            "first": summary.runs().first().map(|run| run.first.0),
            "last": summary.last().0,
            "compacted": summary.compacted.0,
            "snapshot": summary.snapshot.as_ref().map(|mark| mark.index.0),
            "watermark": summary.watermark.0,
            "notes": found.warnings,
            "groups": groups.collect::<Vec<_>>(),
            "stops": found.stops.iter().map(stop_json).collect::<Vec<_>>(),
        })
        .to_string();
    }
    let mut text = format!(
        "{}clean: store {store}, {} segments, {} entries up to {}, compacted up to {}",
        if found.marked.is_some() {
            "a log from which no node would start; its content is "
        } else if found.copied.is_some() {
            "a copy, from which no node would start; its content is "
        } else {
            ""
        },
        found.segments,
        entries_in(summary),
        summary.last(),
        summary.compacted
    );
    text.extend(groups.map(|(group, store, summary)| {
        let entries = entries_in(summary);
        let last = summary.last();
        let compacted = summary.compacted;
        format!("\ngroup {group}: store {store}, {entries} entries up to {last}, compacted up to {compacted}")
    }));
    if found.is_torn {
        text.push_str("\nits last write is torn or damaged, and is not part of the log");
    }
    if found.has_lost_tail {
        text.push_str(
            "\nits node has cut a torn write, and has not caught up since, so the cluster may wait for other voters",
        );
    }
    for warning in &found.warnings {
        text.push_str("\nthe next start will report: ");
        text.push_str(&printable(warning));
    }
    text.extend(found.stops.iter().map(stop_text));
    text
}

fn stop_json(stop: &Stop) -> serde_json::Value {
    json!({
        "group": stop.group.map(|group| group.0), "position": stop.record.position.to_string(),
        "cause": stop.record.cause, "command": stop.command,
    })
}

fn stop_text(stop: &Stop) -> String {
    let subject = stop
        .group
        .map_or_else(|| "the node".to_owned(), |group| format!("group {group}"));
    format!(
        "\n{subject} has stopped at position {}: {}\nif every member stops there, go back to the state before it: {}",
        stop.record.position,
        printable(&stop.record.cause),
        printable(&stop.command)
    )
}

pub(crate) fn segment(segment: &SegmentSummary, json: bool) -> String {
    let SegmentSummary {
        number,
        file_bytes,
        first_batch,
        prev_end,
        oldest_needed,
    } = segment;
    if json {
        return json!({
            "segment": number, "file_bytes": file_bytes, "first_batch": first_batch, "prev_end": prev_end,
            "oldest_needed": oldest_needed,
        })
        .to_string();
    }
    format!(
        "segment {number}: {file_bytes} bytes, from batch {first_batch}, needs segment {oldest_needed} and later"
    )
}

pub(crate) fn batch(batch: &BatchSummary, json: bool) -> String {
    let BatchSummary {
        number,
        offset,
        bytes,
        ops,
    } = batch;
    if json {
        return json!({ "batch": number, "offset": offset, "bytes": bytes, "records": ops.len() })
            .to_string();
    }
    format!(
        "  batch {number} at byte {offset}: {bytes} bytes, {} records",
        ops.len()
    )
}

pub(crate) fn unreadable(error: &StorageError, json: bool) -> String {
    if json {
        json!({ "unreadable": error.to_string() }).to_string()
    } else {
        format!("  stops here: {}", printable(&error.to_string()))
    }
}

/// Formats an operation of a batch, for `inspect --records`.
pub(crate) fn record(op: &Op, json: bool) -> String {
    let (kind, index, detail) = match op {
        Op::Put(entry) => {
            let detail = format!(
                "{} commands, generation {}, {} bytes",
                entry.count,
                entry.generation,
                entry.record_len()
            );
            ("put", Some(entry.index.0), detail)
        }
        Op::HardState(bytes) => ("hard state", None, hex(bytes)),
        Op::TruncateFrom(from) => ("truncate from", Some(from.0), String::new()),
        Op::Compact { upto, generation } => {
            ("compact", Some(upto.0), format!("generation {generation}"))
        }
        Op::SnapshotMark(mark) => (
            "snapshot",
            Some(mark.index.0),
            format!("generation {}", mark.generation),
        ),
        Op::Watermark(index) => ("watermark", Some(index.0), String::new()),
    };
    if json {
        return json!({ "record": kind, "index": index, "detail": detail }).to_string();
    }
    let index = index.map_or(String::new(), |index| format!(" {index}"));
    format!("    {kind}{index} {detail}").trim_end().to_owned()
}

/// Formats an entry as a JSON object, for `export`.
pub(crate) fn entry(entry: &Entry) -> String {
    json!({
        "index": entry.index.0,
        "round": entry.generation.round,
        "node": entry.generation.node.0,
        "kind": format!("{:?}", entry.kind),
        "proposed_by": entry.proposal.node.0,
        "incarnation": entry.proposal.incarnation.0,
        "sequence": entry.proposal.sequence,
        "time": entry.time.0,
        "body": hex(&entry.body),
    })
    .to_string()
}

fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits
        .map(|digit| char::from(DIGITS[usize::from(digit)]))
        .collect()
}
