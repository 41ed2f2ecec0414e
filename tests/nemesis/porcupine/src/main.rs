//! `nemesis-porcupine FILE`: checks the nemesis's `registers.edn` with `porcupine-rs`. The program
//! shares no code with quorate.
//!
//! The exit status is 0 for a linearizable history, 1 for an illegal history, and 2 if there is no
//! verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs};

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};

/// Maximum time of the search for one key. The nemesis kills this program after 120 s, so a
/// shorter time lets the error name the key.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(100);

/// A register, which is initially empty.
#[derive(Clone)]
struct Register;

#[derive(Clone, Debug)]
enum Call {
    Put(String),
    Get(String),
}

impl Model for Register {
    type State = String;
    type Op = Call;
    type Metadata = ();

    fn init() -> String {
        String::new()
    }

    fn step(state: &String, call: &Call) -> (bool, String) {
        match call {
            Call::Put(value) => (true, value.clone()),
            Call::Get(value) => (value == state, state.clone()),
        }
    }
}

/// Returns the values of a line such as `{:process 0, :type :ok, :f :get, :key "k", :value "7"}`.
fn fields(line: &str) -> Option<[&str; 5]> {
    let pairs = line.strip_prefix('{')?.strip_suffix('}')?.split(", ");
    let values = pairs.map(|pair| Some(pair.split_once(' ')?.1.trim_matches('"')));
    values.collect::<Option<Vec<_>>>()?.try_into().ok()
}

/// Returns the operations of each key. The number of a line is its time. A put without a response
/// may take effect at any later time. If no get returns its value, the put is omitted: it cannot
/// change the verdict, and each such put doubles the search.
fn parse(history: &str) -> Result<BTreeMap<&str, Vec<Operation<Register>>>, String> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    let mut add = |key, call_time, return_time, op| {
        let operation = Operation {
            client_id: None,
            call_time,
            return_time,
            op,
            metadata: None,
        };
        keys.entry(key).or_default().push(operation);
    };
    let mut pending = BTreeMap::<_, (i64, &str, &str, &str)>::new();
    let mut read = BTreeSet::new();
    for (time, line) in (1..).zip(history.lines()) {
        let invalid = || format!("line {time} is invalid: {line}");
        let [process, kind, function, key, value] = fields(line).ok_or_else(invalid)?;
        match (kind, function, pending.remove(process)) {
            (":invoke", ":put" | ":get", None) => {
                pending.insert(process, (time, function, key, value));
            }
            (":ok", ":put", Some((invoked, ":put", ..))) => {
                add(key, invoked, time, Call::Put(value.into()));
            }
            (":ok", ":get", Some((invoked, ":get", ..))) => {
                read.insert((key, value));
                add(key, invoked, time, Call::Get(value.into()));
            }
            _ => return Err(invalid()),
        }
    }
    for (invoked, _, key, value) in pending
        .into_values()
        .filter(|&(_, function, key, value)| function == ":put" && read.contains(&(key, value)))
    {
        add(key, invoked, i64::MAX, Call::Put(value.into()));
    }
    Ok(keys)
}

fn run() -> Result<ExitCode, String> {
    let path = env::args().nth(1).ok_or("usage: nemesis-porcupine FILE")?;
    let history =
        fs::read_to_string(&path).map_err(|error| format!("cannot read {path}: {error}"))?;
    let keys = parse(&history)?;
    for (key, operations) in &keys {
        match check_operations_timeout(operations, SEARCH_TIMEOUT) {
            CheckResult::Ok => {}
            CheckResult::Illegal => {
                println!("the history of {key} is not linearizable");
                return Ok(ExitCode::FAILURE);
            }
            CheckResult::Unknown => return Err(format!("the search for {key} timed out")),
        }
    }
    let operations: usize = keys.values().map(Vec::len).sum();
    println!(
        "{operations} operations on {} keys are linearizable",
        keys.len()
    );
    Ok(ExitCode::SUCCESS)
}

fn main() -> ExitCode {
    run().unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(2)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(process: u32, kind: &str, function: &str, value: &str) -> String {
        format!(
            "{{:process {process}, :type :{kind}, :f :{function}, :key \"k\", :value \"{value}\"}}\n"
        )
    }

    fn completed(function: &str, value: &str) -> String {
        line(0, "invoke", function, value) + &line(0, "ok", function, value)
    }

    /// Returns a history with a put of 0, puts of 1 to 30 without a response, and gets of `values`.
    fn history(values: &[&str]) -> String {
        let mut history = completed("put", "0");
        history.extend((1..=30).map(|n| line(n, "invoke", "put", &n.to_string())));
        history.extend(values.iter().map(|value| completed("get", value)));
        history
    }

    fn verdict(history: &str) -> CheckResult {
        check_operations_timeout(&parse(history).unwrap()["k"], SEARCH_TIMEOUT)
    }

    #[test]
    fn unread_puts_without_a_response_are_omitted() {
        assert_eq!(parse(&history(&["0"])).unwrap()["k"].len(), 2);
    }

    #[test]
    fn a_put_without_a_response_may_take_effect_later() {
        assert_eq!(verdict(&history(&["0", "7"])), CheckResult::Ok);
    }

    #[test]
    fn a_stale_read_is_illegal() {
        assert_eq!(verdict(&history(&["7", "0"])), CheckResult::Illegal);
    }

    #[test]
    fn a_lost_write_is_illegal() {
        let history = completed("put", "0") + &completed("put", "1") + &completed("get", "0");
        assert_eq!(verdict(&history), CheckResult::Illegal);
    }

    #[test]
    fn a_put_without_a_response_takes_no_effect_before_its_invocation() {
        let history = completed("get", "7") + &line(1, "invoke", "put", "7");
        assert_eq!(verdict(&history), CheckResult::Illegal);
    }
}
