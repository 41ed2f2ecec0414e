//! The *record of responses*: a digest of each response of a program, by position. The log has no
//! responses, so a rehearsal compares the new program with this record.
//!
//! The record is text. Only the positions that both programs cover are compared, so an archive may
//! grow in between.
//!
//! | line | content |
//! |---|---|
//! | `quorate responses 1` | the format and its version |
//! | `cluster NAME` | the cluster; bytes other than printable ASCII are escaped, as in `\xc3` |
//! | `from 17.0` | the first position that is covered |
//! | `17.0 9a3f01bc` | for each command, its position and the CRC32C of its encoded response |
//! | `end 18.0` | the first position that is not covered |
//!
//! A response that cannot be encoded has the digest `00000000`.

use std::io::{self, BufRead, BufWriter, Read, Write};

use bytes::BytesMut;
use encoding_rs::UTF_8;
use quorate_consensus_api::{ChangePosition, ClusterName, Payload, StateMachine};

use crate::recovery::history::{HistoryError, Until};
use crate::recovery::replay::{ErrorOf, Replay};

const FIRST_LINE: &str = "quorate responses 1";
/// Maximum length of a line in bytes, so that another kind of file is not read into memory.
const LINE_BYTES_MAX: u64 = 1024;

/// Returns the CRC32C of the encoded response, or 0 if the response cannot be encoded.
pub(super) fn digest(response: &impl Payload, buffer: &mut BytesMut) -> u32 {
    buffer.clear();
    match response.encode(buffer) {
        Ok(()) => crc32c::crc32c(buffer),
        Err(_) => 0,
    }
}

fn cluster_line(cluster: &ClusterName) -> String {
    format!("cluster {}", cluster.as_str().as_bytes().escape_ascii())
}

impl<S: StateMachine> Replay<S> {
    /// Applies the remaining commands, and writes the record of their responses, with which a later
    /// program [compares](super::Rehearsal::compare_with) its own. Returns the number of commands.
    ///
    /// # Errors
    /// As for [`step`](Self::step), or if `out` fails. The record is then incomplete.
    pub fn record_responses(&mut self, out: impl Write) -> Result<u64, ErrorOf<S>> {
        let unwritable = |error: io::Error| {
            HistoryError::Source(format!("the responses cannot be written: {error}"))
        };
        let mut out = BufWriter::new(out);
        let cluster = cluster_line(&self.info.cluster);
        writeln!(out, "{FIRST_LINE}\n{cluster}\nfrom {}", self.position()).map_err(unwritable)?;
        let mut buffer = BytesMut::new();
        let mut count = 0;
        self.steps_until(Until::End, |step| {
            count += 1;
            let digest = digest(&step.response, &mut buffer);
            writeln!(out, "{} {digest:08x}", step.position)
                .map_err(|error| ErrorOf::<S>::from(unwritable(error)))
        })?;
        writeln!(out, "end {}", self.position()).map_err(unwritable)?;
        out.flush().map_err(unwritable)?;
        Ok(count)
    }
}

/// A line after the header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Line {
    Response(ChangePosition, u32),
    /// The last line, with the first position that the record does not cover.
    End(ChangePosition),
}

/// The result of comparing a response with the record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Comparison {
    Equal,
    /// The record does not cover the position.
    Unknown,
    /// The responses at this position differ, or only one program has applied a command there.
    Differs(ChangePosition),
}

/// A reader of a record, for positions in ascending order.
pub(super) struct RecordReader<'a> {
    lines: Box<dyn BufRead + 'a>,
    line: String,
    line_number: u64,
    /// The first position that the record covers.
    from: ChangePosition,
    next: Line,
}

impl<'a> RecordReader<'a> {
    /// Reads the header of a record of `cluster`, and skips the responses before `start`.
    pub(super) fn open(
        lines: Box<dyn BufRead + 'a>,
        cluster: &ClusterName,
        start: ChangePosition,
    ) -> Result<Self, HistoryError> {
        let mut reader = Self {
            lines,
            line: String::new(),
            line_number: 0,
            from: start,
            next: Line::End(start),
        };
        reader.parse_line(|line| (line == FIRST_LINE).then_some(()))?;
        let expected = cluster_line(cluster);
        let found = reader.parse_line(|line| Some(line.to_owned()))?;
        if found != expected.trim() {
            return Err(HistoryError::Source(format!(
                "the responses are of {found:?}, not of {expected:?}; record them from the same source"
            )));
        }
        reader.from = reader.parse_line(|line| line.strip_prefix("from ")?.parse().ok())?;
        reader.read_next()?;
        while matches!(reader.next, Line::Response(position, _) if position < start) {
            reader.read_next()?;
        }
        Ok(reader)
    }

    /// Compares the `digest` of the response at `position` with the record.
    pub(super) fn compare(
        &mut self,
        position: ChangePosition,
        digest: u32,
    ) -> Result<Comparison, HistoryError> {
        Ok(match self.next {
            _ if position < self.from => Comparison::Unknown,
            Line::End(end) if end <= position => Comparison::Unknown,
            Line::End(_) => Comparison::Differs(position),
            line if line == Line::Response(position, digest) => {
                self.read_next()?;
                Comparison::Equal
            }
            Line::Response(recorded, _) => Comparison::Differs(recorded.min(position)),
        })
    }

    /// Returns the position of a recorded response before `end` that was not compared.
    pub(super) fn missed_before(&self, end: ChangePosition) -> Option<ChangePosition> {
        match self.next {
            Line::Response(position, _) if position < end => Some(position),
            _ => None,
        }
    }

    fn read_next(&mut self) -> Result<(), HistoryError> {
        self.next = self.parse_line(|line| match line.split_once(' ')? {
            ("end", end) => end.parse().ok().map(Line::End),
            (position, digest) if digest.len() == 8 => Some(Line::Response(
                position.parse().ok()?,
                u32::from_str_radix(digest, 16).ok()?,
            )),
            _ => None,
        })?;
        Ok(())
    }

    fn parse_line<T>(&mut self, parse: impl FnOnce(&str) -> Option<T>) -> Result<T, HistoryError> {
        self.line.clear();
        self.line_number += 1;
        let read = (&mut self.lines)
            .take(LINE_BYTES_MAX)
            .read_line(&mut self.line);
        let (line, _) = UTF_8.decode_with_bom_removal(self.line.as_bytes());
        let fault = match read {
            Err(error) => format!("cannot be read ({error})"),
            Ok(_) if !self.line.ends_with('\n') => "is cut off".to_owned(),
            Ok(_) => match parse(line.trim()) {
                Some(parsed) => return Ok(parsed),
                None => "is invalid".to_owned(),
            },
        };
        Err(HistoryError::Source(format!(
            "line {} of the responses {fault}; record them again with the old program",
            self.line_number
        )))
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Prng;

    use super::*;

    const RECORD: &str =
        "quorate responses 1\ncluster a\nfrom 2.0\n2.0 00000007\n3.1 0000000a\nend 5.0\n";

    /// Compares `responses` with `record`, for a replay from `start`.
    fn compare(
        record: &[u8],
        start: &str,
        responses: &[(&str, u32)],
    ) -> Result<Vec<Comparison>, HistoryError> {
        let cluster = ClusterName::new("a").unwrap();
        let mut reader = RecordReader::open(Box::new(record), &cluster, start.parse().unwrap())?;
        let compare = |(at, digest): &(&str, u32)| reader.compare(at.parse().unwrap(), *digest);
        responses.iter().map(compare).collect()
    }

    #[test]
    fn record_is_compared_only_where_it_overlaps_the_replay() {
        use Comparison::{Differs, Equal, Unknown};
        let windows = format!("\u{feff}{}", RECORD.replace('\n', "\r\n"));
        let at = |text: &str| Differs(text.parse().unwrap());
        for record in [RECORD, &windows] {
            let compare = |start, responses| compare(record.as_bytes(), start, responses).unwrap();
            let all = [("1.0", 0), ("2.0", 7), ("3.1", 10), ("5.0", 0)];
            assert_eq!(compare("1.0", &all), [Unknown, Equal, Equal, Unknown]);
            assert_eq!(
                compare("3.0", &[("3.1", 10), ("4.0", 0)]),
                [Equal, at("4.0")]
            );
            assert_eq!(compare("2.0", &[("2.0", 8)]), [at("2.0")]);
            assert_eq!(compare("2.0", &[("3.1", 10)]), [at("2.0")]);
        }
    }

    #[test]
    fn record_cut_off_is_refused_and_damage_never_panics() {
        let all = [("2.0", 7), ("3.1", 10)];
        for seed in 0..500 {
            let mut random = Prng(seed);
            let mut record = RECORD.as_bytes().to_vec();
            let at = random.below(record.len() as u64) as usize;
            let error = compare(&record[..at], "1.0", &all).unwrap_err().to_string();
            assert!(error.contains("is cut off"), "seed {seed}: {error}");
            record[at] ^= 1 << random.below(8);
            drop(compare(&record, "1.0", &all));
        }
    }
}
