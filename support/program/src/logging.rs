//! [`Logging`]: writes the `tracing` events of a process to standard error, one line for each.

use std::env;
use std::io::{self, Write};
use std::str::FromStr;
use std::sync::OnceLock;

use clap::{Args, ValueEnum};
use tracing::Level;
use tracing_subscriber::filter::{ParseError, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::list;
use crate::printable;

/// The environment variable that selects the format.
const FORMAT_VARIABLE: &str = "QUORATE_LOG_FORMAT";

/// The format of the subscriber that [`Logging::init`] has installed.
static INSTALLED_FORMAT: OnceLock<LogFormat> = OnceLock::new();

/// The format of log lines. Both formats have a time in UTC and a level, and no colour codes.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, ValueEnum)]
pub enum LogFormat {
    /// Lines for people.
    #[default]
    #[value(alias = "console")]
    Text,
    /// A JSON object on each line.
    Json,
}

impl LogFormat {
    /// Returns the format of this process's log, or `None` before [`Logging::init`]. A program with
    /// a JSON log should log the error with which it exits, so that all its lines parse.
    pub fn installed() -> Option<Self> {
        INSTALLED_FORMAT.get().copied()
    }

    /// Returns the format that `QUORATE_LOG_FORMAT` names, for a program without [`LogOptions`].
    pub fn from_environment() -> Result<Self, String> {
        match env::var(FORMAT_VARIABLE).unwrap_or_default().trim() {
            "" => Ok(Self::default()),
            name => name
                .parse()
                .map_err(|remedy| format!("{FORMAT_VARIABLE} is {name:?}: {remedy}")),
        }
    }
}

impl FromStr for LogFormat {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        ValueEnum::from_str(text.trim(), true).map_err(|_| "write text or json")
    }
}

/// The flag `--log-format`, to be flattened into a program's options.
#[derive(Clone, Copy, Default, Debug, Args)]
pub struct LogOptions {
    /// The format of the log lines on standard error. `RUST_LOG` selects the lines, such as warn or
    /// debug; the default is info.
    #[arg(long, env = FORMAT_VARIABLE, value_enum, ignore_case = true, default_value = "text", value_name = "FORMAT")]
    pub log_format: LogFormat,
}

impl LogOptions {
    /// Installs the global subscriber, as [`Logging::init`] does.
    pub fn init(self) {
        Logging::new(self.log_format).init();
    }
}

/// The logging setup of a process.
#[derive(Clone, Copy, Debug)]
#[must_use = "nothing is logged before `init`"]
pub struct Logging {
    format: LogFormat,
    level: Option<Level>,
}

impl Logging {
    /// Returns the setup that writes lines in `format`.
    pub const fn new(format: LogFormat) -> Self {
        Self {
            format,
            level: None,
        }
    }

    /// Sets the level from a flag, which takes precedence over a level without a target in
    /// `RUST_LOG`.
    pub const fn level(self, level: Option<Level>) -> Self {
        Self { level, ..self }
    }

    /// Installs the global subscriber, unless the process has a subscriber. Logs an error if
    /// `RUST_LOG` is invalid.
    ///
    /// `RUST_LOG` is a list such as `warn,quorate_transport_tcp=debug`. Targets that it does not
    /// name have the level `info`.
    pub fn init(self) {
        let variable = env::var_os("RUST_LOG")
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let (mut targets, error) = match parse_filter(&variable) {
            Ok(targets) => (targets, None),
            Err(error) => (Targets::new().with_default(Level::INFO), Some(error)),
        };
        if let Some(level) = self.level {
            targets = targets.with_default(level);
        }
        let lines = tracing_subscriber::fmt()
            .with_max_level(Level::TRACE)
            .with_ansi(false);
        // A full or closed standard error must not stop the service.
        let lines = lines.with_writer(|| LineWriter).log_internal_errors(false);
        let _ = match self.format {
            LogFormat::Text => lines.finish().with(targets).try_init(),
            LogFormat::Json => lines.json().finish().with(targets).try_init(),
        };
        INSTALLED_FORMAT.get_or_init(|| self.format);
        if let Some(error) = error {
            tracing::error!(
                "RUST_LOG is {variable:?}, which is ignored ({error}); write error, warn, info, debug or trace, or TARGET=LEVEL"
            );
        }
    }
}

/// Parses the value of `RUST_LOG`.
pub(crate) fn parse_filter(text: &str) -> Result<Targets, ParseError> {
    // A later directive replaces an earlier directive for the same target.
    let directives = list::split(&format!("info,{text}"));
    directives
        .join(",")
        .replace(char::is_whitespace, ",")
        .parse()
}

/// The writer of all log lines. It escapes control characters, because a line may quote a name that
/// a user or a client has chosen.
struct LineWriter;

impl Write for LineWriter {
    /// Writes an event. The subscriber passes each event whole, with a newline at its end.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        let line = printable(&text) + "\n";
        io::stderr().write_all(line.as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
