//! The dialogue with the operator: standard output, and questions on the terminal.

use std::io::{self, BufRead, IsTerminal, Write};

use crate::options::Options;
use crate::text::printable;

/// Prints lines to standard output. On a broken pipe, as with `head`, exits with code 0 and no
/// message.
pub(crate) fn print(text: &str) -> Result<(), String> {
    print_verbatim(&without_controls(text))
}

/// Prints like [`print()`], but keeps the control characters of this program's own text.
pub(crate) fn print_verbatim(text: &str) -> Result<(), String> {
    match write(text) {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => std::process::exit(0),
        written => written.map_err(|error| error.to_string()),
    }
}

/// Prints lines to standard output, and leaves every error to the caller.
pub(crate) fn try_print(text: &str) -> io::Result<()> {
    write(&without_controls(text))
}

/// Escapes what serde_json leaves in a string, such as U+202E. The values in other text are escaped
/// already, because their line breaks would pass here.
fn without_controls(text: &str) -> String {
    let lines: Vec<_> = text.split('\n').map(printable).collect();
    lines.join("\n")
}

fn write(text: &str) -> io::Result<()> {
    let mut out = io::stdout().lock();
    out.write_all(text.as_bytes()).and_then(|()| out.flush())
}

/// Asks for confirmation on the terminal if there is a `warning` and `--yes` is absent.
pub(crate) fn confirm(warning: Option<&str>, options: &Options) -> Result<(), String> {
    let Some(warning) = warning else {
        return Ok(());
    };
    if options.yes {
        return Ok(());
    }
    if !io::stdin().is_terminal() {
        return Err(format!(
            "{warning} Nothing was changed; add --yes to do it."
        ));
    }
    eprint!("{} Continue? [y/N] ", printable(warning));
    let _ = io::stderr().flush();
    let mut answer = String::new();
    io::stdin()
        .lock()
        .read_line(&mut answer)
        .map_err(|error| error.to_string())?;
    let agrees = ["y", "yes"].contains(&answer.trim().to_lowercase().as_str());
    if agrees {
        Ok(())
    } else {
        Err("nothing was changed".to_owned())
    }
}
