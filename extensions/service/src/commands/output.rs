//! [`Output`]: prints lines, and [`Line`]: a command of the log as text or as JSON.

use std::fmt::Debug;
use std::io::{self, BufWriter, StdoutLock, Write};

use bytes::Bytes;
use quorate::changes::ChangePosition;
use quorate::machine::{LogTime, SerdePayload};
use quorate::offline::{ReplayError, Until};
use quorate_program::{Explanation, printable};

use crate::commands::exit::Exit;
use crate::commands::json;

/// Buffered standard output.
pub(super) struct Output(BufWriter<StdoutLock<'static>>);

/// The reason why a command that only reads has ended early.
pub(super) enum Interrupted {
    Failed(Exit),
    Output(io::Error),
}

impl Output {
    pub(super) fn new() -> Self {
        Self(BufWriter::new(io::stdout().lock()))
    }

    /// Runs `print`, which changes nothing. A closed pipe, as with `head`, is not an error.
    pub(super) fn read_only(
        print: impl FnOnce(&mut Self) -> Result<(), Interrupted>,
    ) -> Result<(), Exit> {
        let mut output = Self::new();
        let printed = print(&mut output);
        let flushed = output.flush().map_err(Interrupted::Output);
        match printed.and(flushed) {
            Ok(()) => Ok(()),
            Err(Interrupted::Failed(exit)) => Err(exit),
            Err(Interrupted::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            Err(Interrupted::Output(error)) => {
                Err(format!("cannot write to standard output: {error}").into())
            }
        }
    }

    /// Prints a line. Control characters are escaped, which keeps JSON valid.
    pub(super) fn line(&mut self, text: &str) -> io::Result<()> {
        writeln!(self.0, "{}", printable(text))
    }

    pub(super) fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl From<io::Error> for Interrupted {
    fn from(error: io::Error) -> Self {
        Self::Output(error)
    }
}

impl From<Exit> for Interrupted {
    fn from(exit: Exit) -> Self {
        Self::Failed(exit)
    }
}

impl<C: Debug> From<ReplayError<C>> for Interrupted {
    fn from(error: ReplayError<C>) -> Self {
        Self::Failed(Explanation::from(error).into())
    }
}

/// A command or a response, formatted for a [`Line`].
pub(super) enum Shown {
    Json(String),
    /// The output of `Debug`.
    Text(String),
    /// The reason why the value cannot be decoded.
    Error(String),
}

impl Shown {
    /// Formats `value` as JSON if that is wanted and possible.
    pub(super) fn new<T: SerdePayload + Debug>(value: &T, is_json: bool) -> Self {
        match is_json.then(|| json::encode(value)) {
            Some(Ok(json)) => Self::Json(json),
            _ => Self::Text(format!("{value:?}")),
        }
    }

    fn to_text(&self) -> String {
        match self {
            Self::Json(text) | Self::Text(text) => text.clone(),
            Self::Error(cause) => format!("(cannot be decoded: {cause})"),
        }
    }

    /// Returns a field of a JSON object. Only the value itself gets the plain `name`.
    fn to_field(&self, name: &str) -> String {
        match self {
            Self::Json(json) => format!(r#""{name}":{json}"#),
            Self::Text(text) => format!(r#""{name}_text":{}"#, json::string(text)),
            Self::Error(cause) => format!(r#""{name}_error":{}"#, json::string(cause)),
        }
    }
}

/// Decodes a command of the log, and formats it.
pub(super) fn decode<C: SerdePayload + Debug>(bytes: Bytes, is_json: bool) -> Shown {
    match C::decode(bytes) {
        Ok(command) => Shown::new(&command, is_json),
        Err(error) => Shown::Error(error.to_string()),
    }
}

/// A line of `log` or `replay`.
pub(super) struct Line {
    pub(super) position: ChangePosition,
    pub(super) time: LogTime,
    /// Whether the source knows that the command is committed.
    pub(super) is_committed: bool,
    pub(super) command: Shown,
    pub(super) response: Option<Shown>,
}

impl Line {
    pub(super) fn format(&self, is_json: bool) -> String {
        let position = self.position;
        let time = Until::Time(self.time);
        let response = self.response.as_ref();
        if is_json {
            let response = response.map(|response| format!(",{}", response.to_field("response")));
            return format!(
                r#"{{"position":"{position}","time":"{time}","time_ms":{},"committed":{},{}{}}}"#,
                self.time.0,
                self.is_committed,
                self.command.to_field("command"),
                response.unwrap_or_default()
            );
        }
        let response = response.map(|response| format!(" -> {}", response.to_text()));
        let remark = if self.is_committed {
            ""
        } else {
            " (not known to be committed)"
        };
        format!(
            "{position} {time} {}{}{remark}",
            self.command.to_text(),
            response.unwrap_or_default()
        )
    }
}
