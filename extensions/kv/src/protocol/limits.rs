//! [`Limits`]: the limits of a server for its clients. Beyond each of them there is an error, never a crash.

use clap::Args;

use crate::units::bytes;

/// Options of a member, with their defaults.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Args)]
#[allow(clippy::struct_field_names, reason = "every one of them is the most of something")]
pub struct Limits {
    /// The longest key, in bytes.
    #[arg(long, default_value_t = Self::default().key_bytes_max, value_name = "BYTES", value_parser = some_bytes)]
    pub key_bytes_max: usize,
    /// The longest value, in bytes.
    #[arg(long, default_value_t = Self::default().value_bytes_max, value_name = "BYTES", value_parser = some_bytes)]
    pub value_bytes_max: usize,
    /// The longest command with all its arguments, in bytes. A client that sends a longer one is disconnected.
    #[arg(long, default_value_t = Self::default().request_bytes_max, value_name = "BYTES", value_parser = command_bytes)]
    pub request_bytes_max: usize,
    /// Clients connected at a time. One more gets an error and is disconnected.
    #[arg(long, default_value_t = Self::default().connections_max, value_name = "COUNT", value_parser = count)]
    pub connections_max: usize,
    /// Commands of one connection under way at a time. Further ones wait in the socket.
    #[arg(long, default_value_t = Self::default().pipeline_depth_max, value_name = "COUNT", value_parser = count)]
    pub pipeline_depth_max: usize,
    /// Answers that clients have not read yet, of all clients together, in bytes; 16 KiB of each client are not counted. Beyond it nothing
    /// more is read from clients with unread answers, and one that reads none for a minute is disconnected.
    #[arg(long, default_value_t = Self::default().answers_bytes_max, value_name = "BYTES", value_parser = some_bytes)]
    pub answers_bytes_max: usize,
}

/// With less, not even the shortest commands get in.
const REQUEST_BYTES_MIN: usize = 64;

/// A number of bytes that lets something through.
fn some_bytes(text: &str) -> Result<usize, String> {
    at_least(1, bytes(text)?)
}

/// A number of bytes that lets commands through.
fn command_bytes(text: &str) -> Result<usize, String> {
    at_least(REQUEST_BYTES_MIN, bytes(text)?)
}

/// A number of things of which there must be one.
fn count(text: &str) -> Result<usize, String> {
    let number = text.trim().replace('_', "").parse();
    at_least(1, number.map_err(|_| "write a whole number, such as 1000".to_owned())?)
}

fn at_least(least: usize, number: usize) -> Result<usize, String> {
    if number < least { Err(format!("with less than {least} no client is served")) } else { Ok(number) }
}

/// The longest replicated command: what a node accepts, less the store's own fields.
const REPLICATED_BYTES_MAX: usize = (8 << 20) - 1024;

/// A server that accepts fewer clients than this logs that, even with default options.
const FEW_CONNECTIONS: usize = 1000;

impl Limits {
    /// What can be kept of these, and a sentence with the remedy for each that is lowered.
    ///
    /// No more clients than there are files to open for, a quarter for each of the two ports: the rest is for the log, for
    /// snapshots and for the other members. The system's limit is raised as far as it lets.
    pub fn kept(self) -> (Self, Vec<String>) {
        // Where the system tells of no limit there is none to keep.
        self.within(rlimit::increase_nofile_limit(u64::MAX).unwrap_or(u64::MAX))
    }

    fn within(self, files: u64) -> (Self, Vec<String>) {
        let (mut kept, mut lowered) = (self, Vec::new());
        kept.connections_max = usize::try_from(files / 4).unwrap_or(usize::MAX).min(self.connections_max);
        // A lowered default is not logged, unless little is left of it.
        let is_default = self.connections_max == Self::default().connections_max;
        let expected = if is_default { FEW_CONNECTIONS } else { self.connections_max };
        if kept.connections_max < expected {
            lowered.push(format!(
                "--connections-max is {} and not {}, for the system lets this process open {files} files, and a client may take \
                 every fourth; raise that limit (ulimit -n, or LimitNOFILE= of systemd)",
                kept.connections_max, self.connections_max
            ));
        }
        // A value is part of a command, with its key.
        let value_bytes_max = self.request_bytes_max.min(REPLICATED_BYTES_MAX);
        kept.value_bytes_max = value_bytes_max.min(self.value_bytes_max);
        if kept.value_bytes_max < self.value_bytes_max {
            let remedy = if self.request_bytes_max < REPLICATED_BYTES_MAX {
                "for a whole command takes no more; raise --request-bytes-max, too"
            } else {
                "for the log takes no longer commands; store larger values in parts"
            };
            lowered.push(format!(
                "--value-bytes-max is {} and not {}, {remedy}",
                kept.value_bytes_max, self.value_bytes_max
            ));
        }
        (kept, lowered)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            key_bytes_max: 64 << 10,
            value_bytes_max: 1 << 20,
            request_bytes_max: 4 << 20, // above the longest value, so that one somewhat too long costs an error only
            connections_max: 10_000,
            pipeline_depth_max: 1024,
            answers_bytes_max: 256 << 20,
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(clap::Parser, Debug)]
    struct Line {
        #[command(flatten)]
        limits: Limits,
    }

    #[test]
    fn a_limit_that_would_serve_no_client_is_refused_by_name() {
        let parse = |option: &str, value: &str| Line::try_parse_from(["kv", option, value]);
        for (option, least) in [
            ("--key-bytes-max", 1),
            ("--value-bytes-max", 1),
            ("--request-bytes-max", REQUEST_BYTES_MIN),
            ("--connections-max", 1),
            ("--pipeline-depth-max", 1),
            ("--answers-bytes-max", 1),
        ] {
            let refused = parse(option, &(least - 1).to_string()).unwrap_err().to_string();
            assert!(
                refused.contains(option) && refused.contains(&format!("less than {least} ")),
                "{refused}"
            );
            assert!(parse(option, &least.to_string()).is_ok());
        }
        assert_eq!(parse("--connections-max", "10_000").unwrap().limits, Limits::default());
    }

    #[test]
    fn a_lowered_limit_is_logged_with_the_remedy() {
        let asked = Limits { connections_max: 500, ..Limits::default() };
        assert_eq!(asked.within(1 << 20), (asked, Vec::new()));
        let (kept, lowered) = asked.within(1024);
        assert_eq!(kept.connections_max, 256);
        assert!(lowered[0].contains("is 256 and not 500") && lowered[0].contains("ulimit -n"), "{lowered:?}");
        let said = [1024, 20_000].map(|files| Limits::default().within(files).1.len());
        assert_eq!(said, [1, 0], "of the default only if little is left");

        let asked = Limits { value_bytes_max: 60_000_000, ..Limits::default() };
        let (kept, lowered) = asked.within(u64::MAX);
        assert_eq!(kept.value_bytes_max, Limits::default().request_bytes_max);
        assert!(lowered[0].contains("raise --request-bytes-max"), "{lowered:?}");
        let (kept, lowered) = Limits { request_bytes_max: 100_000_000, ..asked }.within(u64::MAX);
        assert_eq!(kept.value_bytes_max, REPLICATED_BYTES_MAX);
        assert!(lowered[0].contains("store larger values in parts"), "{lowered:?}");
    }
}
