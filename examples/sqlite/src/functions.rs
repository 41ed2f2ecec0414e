//! Replacements for the SQL functions that are not deterministic. The date functions use log time,
//! and the other functions fail.
//!
//! The authorizer cannot do this: it sees neither the arguments of a call nor the functions in a
//! column's `DEFAULT`.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::types::ValueRef;
use rusqlite::{Connection, Error, ErrorCode, Result, params_from_iter};

use crate::Value;

/// Lists the scalar functions that lack the flag `SQLITE_DETERMINISTIC`, and those of extensions.
const NOT_DETERMINISTIC: &str = "SELECT DISTINCT name, max(narg, -1) FROM pragma_function_list WHERE type = 's' AND (flags & 0x800 = 0 OR NOT builtin)";

/// For each date function: its name, its number of arguments, the built-in function that computes
/// it, and its arguments that are times.
const DATE_FUNCTIONS: [(&str, i32, &str, Range<usize>); 10] = [
    ("date", -1, "date", 0..1),
    ("time", -1, "time", 0..1),
    ("datetime", -1, "datetime", 0..1),
    ("julianday", -1, "julianday", 0..1),
    ("unixepoch", -1, "unixepoch", 0..1),
    ("strftime", -1, "strftime", 1..2),
    ("timediff", 2, "timediff", 0..2),
    ("current_date", 0, "date", 0..1),
    ("current_time", 0, "time", 0..1),
    ("current_timestamp", 0, "datetime", 0..1),
];

/// Replaces the functions of `connection`. `now` holds the log time of the current command. Returns
/// the replaced names.
///
/// The replacements lack the flag `SQLITE_DETERMINISTIC`. So SQLite refuses them in indexes, where
/// `now` would corrupt the index.
pub(crate) fn replace(connection: &Connection, now: &Arc<AtomicU64>) -> Result<Vec<String>> {
    let flags = FunctionFlags::SQLITE_UTF8;
    let refused: Vec<(String, i32)> = connection
        .prepare(NOT_DETERMINISTIC)?
        .query_map([], |row| row.try_into())?
        .collect::<Result<_>>()?;
    let names = refused
        .iter()
        .map(|(name, _)| &**name)
        .chain(DATE_FUNCTIONS.map(|(name, ..)| name));
    let names = names.map(str::to_owned).collect();
    for (name, arguments) in refused {
        let message =
            format!("{name}() may differ between replicas; pass a parameter, or use RETURNING");
        let refuse = move |_: &mut Context<'_>| {
            Err::<i64, _>(Error::UserFunctionError(message.clone().into()))
        };
        connection.create_scalar_function(&*name, arguments, flags, refuse)?;
    }
    // This connection keeps the built-in functions.
    let original = Arc::new(Mutex::new(Connection::open_in_memory()?));
    for (name, arguments, function, times) in DATE_FUNCTIONS {
        let original = original.clone();
        let now = now.clone();
        connection.create_scalar_function(
            name,
            arguments,
            flags,
            move |call: &mut Context<'_>| {
                let original = original.lock().unwrap_or_else(PoisonError::into_inner);
                call_at(&original, function, &times, call, now.load(Relaxed)).map_err(|error| {
                    match error {
                        // With a message, rusqlite would report this local error as `SQLITE_ERROR`.
                        Error::SqliteFailure(failure, _)
                            if failure.code == ErrorCode::OutOfMemory =>
                        {
                            Error::SqliteFailure(failure, None)
                        }
                        error => error,
                    }
                })
            },
        )?;
    }
    Ok(names)
}

/// Calls the built-in `function` with the arguments of `call`, and with `now_ms` in place of the
/// current time.
fn call_at(
    original: &Connection,
    function: &str,
    times: &Range<usize>,
    call: &Context<'_>,
    now_ms: u64,
) -> Result<Value> {
    let now: String = original
        .prepare_cached("SELECT datetime(? / 1000.0, 'unixepoch', 'subsec')")?
        .query_row([now_ms.cast_signed()], |row| row.get(0))?;
    let now = ValueRef::Text(now.as_bytes());
    let mut arguments: Vec<_> = (0..call.len())
        .map(|position| call.get_raw(position))
        .collect();
    if arguments.len() == times.start {
        arguments.push(now);
    }
    for position in times.start..arguments.len() {
        // SQLite reads a blob as text, and only up to the first NUL.
        let text = arguments[position]
            .as_bytes()
            .unwrap_or_default()
            .split(|byte| *byte == 0)
            .next();
        match (
            times.contains(&position),
            &*text.unwrap_or_default().to_ascii_lowercase(),
        ) {
            (true, b"now") => arguments[position] = now,
            (true, b"subsec" | b"subsecond") => {
                arguments[position] = now;
                arguments.extend((function != "timediff").then_some(ValueRef::Text(b"subsec")));
            }
            (false, b"localtime" | b"utc") => {
                let message = "the time zone may differ between replicas; store times in UTC";
                return Err(Error::UserFunctionError(message.into()));
            }
            _ => {}
        }
    }
    let sql = format!(
        "SELECT {function}({})",
        vec!["?"; arguments.len()].join(", ")
    );
    original
        .prepare_cached(&sql)?
        .query_row(params_from_iter(arguments), |row| {
            Ok(row.get_ref(0)?.into())
        })
}
