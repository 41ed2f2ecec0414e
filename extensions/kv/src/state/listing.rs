//! Formats a [`Command`] as the equivalent Redis command, for `log`, `replay` and `rehearse`.

use std::fmt::{self, Debug, Formatter};

use bytes::Bytes;

use crate::state::command::{Command, Condition, Lifetime, Set, SetAnswer, Step};

impl Debug for Command {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Self::Step(step) => write_step(f, step),
            Self::Transaction { watched, steps } => {
                if !watched.is_empty() {
                    write_words(f, "WATCH", watched.iter().map(|(key, _)| key))?;
                    f.write_str("; ")?;
                }
                f.write_str("MULTI; ")?;
                for step in steps {
                    write_step(f, step)?;
                    f.write_str("; ")?;
                }
                f.write_str("EXEC")
            }
        }
    }
}

fn write_step(f: &mut Formatter<'_>, step: &Step) -> fmt::Result {
    match step {
        Step::Set(set) => write_set(f, set),
        Step::SetMany(pairs) => {
            let words = pairs.iter().flat_map(|(key, value)| [key, value]);
            write_words(f, "MSET", words)
        }
        Step::Delete(keys) => write_words(f, "DEL", keys),
        Step::Add { key, delta } => {
            write_words(f, "INCRBY", [key])?;
            write!(f, " {delta}")
        }
        Step::Append { key, tail, .. } => write_words(f, "APPEND", [key, tail]),
        Step::Expire { key, millis } => {
            write_words(f, "PEXPIRE", [key])?;
            write!(f, " {millis}")
        }
        Step::Persist { key } => write_words(f, "PERSIST", [key]),
        Step::CompareAndSet { key, old, new } => write_words(f, "CAS", [key, old, new]),
        Step::Clear => f.write_str("FLUSHALL"),
        Step::Query(query) => write!(f, "{query:?}"),
    }
}

fn write_set(f: &mut Formatter<'_>, set: &Set) -> fmt::Result {
    write_words(f, "SET", [&set.key, &set.value])?;
    match set.condition {
        Condition::Always => {}
        Condition::IfAbsent => f.write_str(" NX")?,
        Condition::IfPresent => f.write_str(" XX")?,
    }
    if set.answer == SetAnswer::Previous {
        f.write_str(" GET")?;
    }
    match set.lifetime {
        Lifetime::Unlimited => Ok(()),
        Lifetime::Millis(millis) => write!(f, " PX {millis}"),
        Lifetime::Kept => f.write_str(" KEEPTTL"),
    }
}

/// Writes `name`, and each of `words` in quotes.
fn write_words<'a>(
    f: &mut Formatter<'_>,
    name: &str,
    words: impl IntoIterator<Item = &'a Bytes>,
) -> fmt::Result {
    f.write_str(name)?;
    let mut words = words.into_iter();
    words.try_for_each(|word| write!(f, " \"{}\"", word.escape_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_of_command_shows_redis_names() {
        assert_eq!(format!("{:?}", Command::from(Step::Clear)), "FLUSHALL");
        let transaction = Command::Transaction {
            watched: vec![("a".into(), None)],
            steps: vec![Step::Delete(vec!["a".into(), "\"b\n".into()]), Step::Clear],
        };
        assert_eq!(
            format!("{transaction:?}"),
            r#"WATCH "a"; MULTI; DEL "a" "\"b\n"; FLUSHALL; EXEC"#
        );
    }
}
