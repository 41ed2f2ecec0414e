//! [`Limits`]: the limits that a server imposes on clients. A client that exceeds a limit gets an
//! error, must wait or is disconnected.

use clap::Args;
use quorate_net::internal::MemoryShares;
use quorate_program::memory_limit_bytes;

use crate::units::bytes;

/// The limits of a member, as command-line options.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Args)]
#[command(next_help_heading = "Limits")]
pub(crate) struct Limits {
    /// Maximum size of a key, in bytes.
    #[arg(long, hide_short_help = true, default_value_t = Self::default().key_bytes_max, value_name = "BYTES", value_parser = positive_bytes)]
    pub key_bytes_max: usize,
    /// Maximum size of a value, in bytes.
    #[arg(long, hide_short_help = true, default_value_t = Self::default().value_bytes_max, value_name = "BYTES", value_parser = positive_bytes)]
    pub value_bytes_max: usize,
    /// Maximum size of a command with all its arguments, in bytes. A larger command gets an error.
    /// The client is also disconnected if the command is larger than a SET with the largest key and
    /// value.
    #[arg(long, hide_short_help = true, default_value_t = Self::default().request_bytes_max, value_name = "BYTES", value_parser = command_bytes)]
    pub request_bytes_max: usize,
    /// Maximum number of connected clients. A further client gets an error and is disconnected. The
    /// default is lowered to one client for each 256 KiB of the memory limit.
    #[arg(long, hide_short_help = true, default_value_t = Self::default().connections_max, value_name = "COUNT", value_parser = count)]
    pub connections_max: usize,
    /// Maximum number of commands in flight per connection. Further commands wait in the socket.
    #[arg(long, hide_short_help = true, default_value_t = Self::default().pipeline_depth_max, value_name = "COUNT", value_parser = count)]
    pub pipeline_depth_max: usize,
    /// Maximum size of the unread replies of all clients together, in bytes; 16 KiB per client are
    /// not counted. At the limit, the server stops reading from clients with unread replies, and
    /// disconnects a client that reads nothing for a minute. The default is lowered to an eighth of
    /// the memory limit.
    #[arg(long, hide_short_help = true, default_value_t = Self::default().answers_bytes_max, value_name = "BYTES", value_parser = positive_bytes)]
    pub answers_bytes_max: usize,
    /// The memory limit of the process, if it is known.
    #[arg(skip)]
    pub memory_bytes: Option<u64>,
}

/// Lower bound of `--request-bytes-max`. A smaller limit would reject even the shortest commands.
const REQUEST_BYTES_MIN: usize = 64;

/// Parses a size of at least 1 byte.
fn positive_bytes(text: &str) -> Result<usize, String> {
    at_least(1, bytes(text)?)
}

/// Parses a size of at least [`REQUEST_BYTES_MIN`].
fn command_bytes(text: &str) -> Result<usize, String> {
    at_least(REQUEST_BYTES_MIN, bytes(text)?)
}

/// Parses a count of at least 1.
fn count(text: &str) -> Result<usize, String> {
    at_least(
        1,
        usize::try_from(quorate_program::size::count(text)?).unwrap_or(usize::MAX),
    )
}

fn at_least(least: usize, number: usize) -> Result<usize, String> {
    if number < least {
        Err(format!("with less than {least} no client is served"))
    } else {
        Ok(number)
    }
}

/// Maximum size of a replicated value in bytes: the node's limit for a command, minus the other
/// fields of the command.
const REPLICATED_BYTES_MAX: usize = (8 << 20) - 1024;

/// Maximum size in bytes of a SET without its key and value: the name, the options and the RESP
/// framing.
const SET_OVERHEAD_BYTES: usize = 1024;

/// A connection limit that is lowered below this number is logged even if the operator did not set
/// `--connections-max`.
const FEW_CONNECTIONS: usize = 1000;

impl Limits {
    /// Returns the limits that this process can honour, and a warning with the remedy for each
    /// lowered limit. The exception is the default of `connections_max`, which is lowered silently
    /// as long as at least `FEW_CONNECTIONS` remain. Defaults also follow the memory limit
    /// silently.
    ///
    /// Raises the limit of open files as far as the system allows. Each of the two client ports may
    /// use a quarter of the file descriptors. The rest is for the log, snapshots and peers.
    pub(crate) fn effective(self) -> (Self, Vec<String>) {
        let files = quorate_program::life_cycle::raise_descriptor_limit();
        let (mut limits, warnings) = self.within(files);
        limits.memory_bytes = memory_limit_bytes();
        let shares = MemoryShares::of(limits.memory_bytes);
        if self.connections_max == Self::default().connections_max {
            limits.connections_max = limits.connections_max.min(shares.connections);
        }
        if self.answers_bytes_max == Self::default().answers_bytes_max {
            limits.answers_bytes_max = limits.answers_bytes_max.min(shares.response_bytes);
        }
        (limits, warnings)
    }

    /// Returns the size in bytes up to which a command is read to its end, so that the connection
    /// survives its rejection. A client that respects the limits of keys and values is thus never
    /// disconnected for a SET.
    pub(crate) fn input_bytes_max(&self) -> usize {
        let key_bytes = self.key_bytes_max.min(self.request_bytes_max);
        let set_bytes = key_bytes
            .saturating_add(self.value_bytes_max)
            .saturating_add(SET_OVERHEAD_BYTES);
        set_bytes.max(self.request_bytes_max)
    }

    /// Returns the result of `effective` for a process that may open `files` files.
    fn within(self, files: u64) -> (Self, Vec<String>) {
        let mut effective_limits = self;
        let mut warnings = Vec::new();
        effective_limits.connections_max = usize::try_from(files / 4)
            .unwrap_or(usize::MAX)
            .min(self.connections_max);
        let is_default = self.connections_max == Self::default().connections_max;
        let expected = if is_default {
            FEW_CONNECTIONS
        } else {
            self.connections_max
        };
        if effective_limits.connections_max < expected {
            warnings.push(format!(
                "--connections-max is {} and not {}, because the system lets this process open {files} files, and each client \
                 port may use a quarter of them; raise that limit (ulimit -n, or LimitNOFILE= of systemd)",
                effective_limits.connections_max, self.connections_max
            ));
        }
        // A value cannot be larger than a command.
        let value_bytes_max = self.request_bytes_max.min(REPLICATED_BYTES_MAX);
        effective_limits.value_bytes_max = value_bytes_max.min(self.value_bytes_max);
        if effective_limits.value_bytes_max < self.value_bytes_max {
            let remedy = if self.request_bytes_max < REPLICATED_BYTES_MAX {
                "because a whole command is limited to that size; raise --request-bytes-max, too"
            } else {
                "because the log accepts no larger command; store larger values in parts"
            };
            warnings.push(format!(
                "--value-bytes-max is {} and not {}, {remedy}",
                effective_limits.value_bytes_max, self.value_bytes_max
            ));
        }
        (effective_limits, warnings)
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            key_bytes_max: 64 << 10,
            value_bytes_max: 1 << 20,
            request_bytes_max: 4 << 20, // above `value_bytes_max`, so that a slightly oversized value causes an error and no disconnect
            connections_max: 10_000,
            pipeline_depth_max: 1024,
            answers_bytes_max: 256 << 20,
            memory_bytes: None,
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
    fn limit_below_minimum_is_rejected_by_name() {
        let parse = |option: &str, value: &str| Line::try_parse_from(["kv", option, value]);
        for (option, least) in [
            ("--key-bytes-max", 1),
            ("--value-bytes-max", 1),
            ("--request-bytes-max", REQUEST_BYTES_MIN),
            ("--connections-max", 1),
            ("--pipeline-depth-max", 1),
            ("--answers-bytes-max", 1),
        ] {
            let refused = parse(option, &(least - 1).to_string())
                .unwrap_err()
                .to_string();
            assert!(
                refused.contains(option) && refused.contains(&format!("less than {least} ")),
                "{refused}"
            );
            assert!(parse(option, &least.to_string()).is_ok());
        }
        assert_eq!(
            parse("--connections-max", "10_000").unwrap().limits,
            Limits::default()
        );
    }

    #[test]
    fn limit_lowered_yields_warning_with_remedy() {
        let requested = Limits {
            connections_max: 500,
            ..Limits::default()
        };
        assert_eq!(requested.within(1 << 20), (requested, Vec::new()));
        let (effective_limits, warnings) = requested.within(1024);
        assert_eq!(effective_limits.connections_max, 256);
        assert!(
            warnings[0].contains("is 256 and not 500") && warnings[0].contains("ulimit -n"),
            "{warnings:?}"
        );
        let message = [1024, 20_000].map(|files| Limits::default().within(files).1.len());
        assert_eq!(
            message,
            [1, 0],
            "lowering the default causes a warning only if few connections remain"
        );

        let requested = Limits {
            value_bytes_max: 60_000_000,
            ..Limits::default()
        };
        let (effective_limits, warnings) = requested.within(u64::MAX);
        assert_eq!(
            effective_limits.value_bytes_max,
            Limits::default().request_bytes_max
        );
        assert!(
            warnings[0].contains("raise --request-bytes-max"),
            "{warnings:?}"
        );
        let (effective_limits, warnings) = Limits {
            request_bytes_max: 100_000_000,
            ..requested
        }
        .within(u64::MAX);
        assert_eq!(effective_limits.value_bytes_max, REPLICATED_BYTES_MAX);
        assert!(
            warnings[0].contains("store larger values in parts"),
            "{warnings:?}"
        );
    }
}
