//! [`Logging`]: writes the `tracing` events of a process to standard error, one line for each.

use std::convert::identity;
use std::env;
use std::io::{self, Write};
use std::str::FromStr;
use std::sync::OnceLock;

use clap::{Args, ValueEnum};
use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use crate::escape::escaped;
use crate::list;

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
    /// The function that each line passes through before the line is written.
    rewrite: fn(String) -> String,
}

impl Logging {
    /// Returns the setup that writes lines in `format`.
    pub const fn new(format: LogFormat) -> Self {
        Self {
            format,
            level: None,
            rewrite: identity,
        }
    }

    /// Sets the level from a flag, which takes precedence over a level without a target in
    /// `RUST_LOG`.
    pub const fn level(self, level: Option<Level>) -> Self {
        Self { level, ..self }
    }

    /// Passes each line through `rewrite`, for example to replace the name of a Rust type by the
    /// name of a flag.
    pub const fn rewrite(self, rewrite: fn(String) -> String) -> Self {
        Self { rewrite, ..self }
    }

    /// Installs the global subscriber, unless the process has a subscriber. Logs an error for each
    /// invalid part of `RUST_LOG`.
    ///
    /// `RUST_LOG` is a list such as `warn,quorate_transport_tcp=debug`. Targets that it does not
    /// name have the level `info`.
    pub fn init(self) {
        let variable = env::var_os("RUST_LOG")
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        let (mut targets, invalid) = parse_filter(&variable);
        if let Some(level) = self.level {
            targets = targets.with_default(level);
        }
        let lines = tracing_subscriber::fmt()
            .with_max_level(Level::TRACE)
            .with_ansi(false);
        // A full or closed standard error must not stop the service.
        let lines = lines
            .with_writer(move || LineWriter(self.rewrite))
            .log_internal_errors(false);
        let _ = match self.format {
            LogFormat::Text => lines.finish().with(targets).try_init(),
            LogFormat::Json => lines.json().finish().with(targets).try_init(),
        };
        INSTALLED_FORMAT.get_or_init(|| self.format);
        for part in invalid {
            tracing::error!(
                "RUST_LOG is {variable:?}, of which {part} is ignored; write error, warn, info, debug or trace, or TARGET=LEVEL"
            );
        }
    }
}

/// Parses the value of `RUST_LOG`. Also returns its invalid parts.
pub(crate) fn parse_filter(text: &str) -> (Targets, Vec<String>) {
    let mut targets = Targets::new().with_default(Level::INFO);
    let mut invalid = Vec::new();
    let level = |text: &str| {
        text.parse::<LevelFilter>()
            .ok()
            .filter(|_| !text.is_empty())
    };
    // `tracing` takes any word as a target, so a misspelt level would select nothing.
    let is_target = |word: &str| {
        !word.contains('=') && (word.starts_with("quorate") || word.contains(['_', ':']))
    };
    for part in list::split(text)
        .iter()
        .flat_map(|item| item.split_whitespace())
    {
        if let Some(level) = level(part) {
            targets = targets.with_default(level);
        } else if let Some((target, level)) = part
            .split_once('=')
            .and_then(|(it, name)| Some((it, level(name)?)))
        {
            targets = targets.with_target(target, level);
        } else if is_target(part) {
            targets = targets.with_target(part, Level::TRACE);
        } else {
            invalid.push(part.to_owned());
        }
    }
    (targets, invalid)
}

/// The writer of all log lines. It escapes control characters, because a line may quote a name that
/// a user or a client has chosen.
struct LineWriter(fn(String) -> String);

impl Write for LineWriter {
    /// Writes an event. The subscriber passes each event whole, with a newline at its end.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(event.strip_suffix(b"\n").unwrap_or(event));
        let line = escaped(&(self.0)(text.into_owned())) + "\n";
        io::stderr().write_all(line.as_bytes())?;
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
