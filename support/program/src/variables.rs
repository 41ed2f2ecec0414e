//! Selects the environment variables that are settings, and refuses a name that is nearly that of a
//! setting. Such a variable may have been meant to protect a port.
//!
//! | difference | variable | setting |
//! |---|---|---|
//! | the suffix `_FILE` or `_PATH` | `ORDERS_CLIENT_CA_FILE` | `ORDERS_CLIENT_CA` |
//! | case, separators, or the order of words | `orders_cert_tls` | `ORDERS_TLS_CERT` |
//! | one character, in a name of at least five; a plural | `ORDERS_SECERT_FILE` | `ORDERS_SECRET_FILE` |
//! | a missing word, if two remain | `ORDERS_ADMIN_CA` | `ORDERS_CLIENT_ADMIN_CA` |
//! | an added word of another setting, in a name of at least two | `ORDERS_PEER_TLS_CA` | `ORDERS_TLS_CA` |
//! | the prefix `QUORATE_` | `QUORATE_KV_DATA` | `KV_DATA` |
//!
//! Empty variables are skipped, and so are those that Kubernetes sets for each Service. A
//! credential that nothing else sets has [further checks](Variables::refuse_lost_credentials).

use std::collections::BTreeMap;
use std::ffi::OsString;

/// Minimum length of a name in which one wrong character counts as a mistake. A shorter name, such
/// as `ID` or `DATA`, is that close to too many other names.
const MISSPELT_CHARS_MIN: usize = 5;
/// Minimum length of a program's name in which two swapped letters or a plural count as a mistake.
const SWAPPED_CHARS_MIN: usize = 4;
/// The words that name a credential.
const CREDENTIALS: &str = "SECRET PASSWORD REQUIREPASS ADMINPASS CA CERT";
/// The further words in the name of a port's credential. Any other word, as in `SMTP_PASSWORD`,
/// names a setting that protects no port.
const QUALIFIERS: &str = "CLIENT PEER OPERATOR HTTP READ ADMIN TLS TRUSTED AUTH";
/// The credentials that the tool `quorate` and the other clients read, with the prefix `QUORATE_`.
const OF_CLIENTS: [&[&str]; 3] = [&["SECRET"], &["TLS", "CA"], &["TLS", "CERT"]];

/// Environment variables, by name.
#[derive(Clone, Default, Debug)]
pub struct Variables {
    set: BTreeMap<String, OsString>,
    /// The names of the variables that are empty, and so count as unset.
    empty: Vec<String>,
}

/// The variables with a program's prefix.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct Selection<'a> {
    /// The names and the values of the variables that are settings.
    pub settings: Vec<(&'a str, &'a OsString)>,
    /// A warning about each other variable.
    pub warnings: Vec<String>,
}

impl Variables {
    /// Collects the variables of `all`. `std::env::vars_os` returns those of this process.
    pub fn new(all: impl IntoIterator<Item = (impl Into<OsString>, impl Into<OsString>)>) -> Self {
        let mut variables = Self::default();
        for (name, value) in all {
            let Ok(name) = name.into().into_string() else {
                continue;
            };
            let value: OsString = value.into();
            if value.to_string_lossy().trim().is_empty() {
                variables.empty.push(name);
            } else {
                variables.set.insert(name, value);
            }
        }
        variables
    }

    /// Returns the value of the variable `name`.
    pub fn get(&self, name: &str) -> Option<&OsString> {
        self.set.get(name)
    }

    /// Returns the variables that begin with `prefix`, such as `ORDERS_`. `known` has the full
    /// names of the settings.
    ///
    /// # Errors
    /// A message that names a variable, and the settings that it is close to.
    pub fn select(&self, prefix: &str, known: &[String]) -> Result<Selection<'_>, String> {
        let mut selection = Selection::default();
        for (name, value) in &self.set {
            if self.is_injected(name) {
                continue;
            }
            if known.contains(name) {
                selection.settings.push((name, value));
            } else if !has_injected_name(name) {
                refuse_near_miss(name, prefix, known)?;
                if name.starts_with(prefix) {
                    let warning = format!("{name} is no setting, and is ignored");
                    selection.warnings.push(warning);
                }
            }
        }
        Ok(selection)
    }

    /// Refuses a variable that was probably meant to give a port its credential, unless another
    /// source does that. Such a variable is empty, has a misspelt `prefix`, or has `QUORATE_`
    /// instead. `known` has the full names of all settings, and `given` those with a value.
    ///
    /// # Errors
    /// A message that names the variable.
    pub fn refuse_lost_credentials(
        &self,
        prefix: &str,
        known: &[String],
        given: &[String],
    ) -> Result<(), String> {
        let program = words(prefix);
        for setting in known {
            let whole = words(setting);
            let Some(credential) = stem(&whole).strip_prefix(&program[..]) else {
                continue;
            };
            let is_same = |other: &String| stem(&words(other)) == stem(&whole);
            if !is_credential(credential) || given.iter().any(is_same) {
                continue;
            }
            if self.empty.contains(setting) {
                return Err(format!(
                    "{setting} is empty; give it a value, or unset it to run without this credential"
                ));
            }
            let is_misplaced = |name: &&String| {
                let name = normalized(name);
                let name = words(&name);
                if stem(&name).strip_suffix(credential) == Some(&["QUORATE"]) {
                    return !OF_CLIENTS.contains(&credential);
                }
                // With a second difference, as in `SESSION_SECRET` for the program `sessions`, the
                // variable probably belongs to another program.
                name.strip_suffix(&whole[program.len()..])
                    .is_some_and(|other| is_misspelt_program(other, &program))
            };
            if let Some(name) = self.set.keys().find(is_misplaced) {
                return Err(near_miss(name, setting));
            }
        }
        Ok(())
    }

    /// Returns whether Kubernetes has set `name`, even if a setting has that name. For a Service
    /// `orders`, it sets `ORDERS_PORT=tcp://...`, and names such as `ORDERS_SERVICE_PORT`.
    pub(crate) fn is_injected(&self, name: &str) -> bool {
        let is_link = |name: &str| {
            let value = self.get(name).and_then(|value| value.to_str());
            let scheme = value.and_then(|value| value.split_once("://"));
            name.ends_with("_PORT") && matches!(scheme, Some(("tcp" | "udp" | "sctp", _)))
        };
        is_link(name) || service_of(name).is_some_and(|it| is_link(&format!("{it}_PORT")))
    }
}

/// Returns the Service in a name such as `ORDERS_SERVICE_HOST` or `ORDERS_SERVICE_PORT_HTTP`.
fn service_of(name: &str) -> Option<&str> {
    name.strip_suffix("_SERVICE_HOST")
        .or_else(|| name.strip_suffix("_SERVICE_PORT"))
        .or_else(|| Some(name.rsplit_once("_SERVICE_PORT_")?.0))
}

/// Returns whether `name` has a form that Kubernetes uses, such as `ORDERS_PORT_80_TCP_ADDR`.
fn has_injected_name(name: &str) -> bool {
    let words: Vec<_> = name.split('_').collect();
    let names_port = |words: &[&str]| match words {
        ["PORT", number, "TCP" | "UDP" | "SCTP"] => number.parse::<u16>().is_ok(),
        _ => false,
    };
    service_of(name).is_some() || words.windows(3).any(names_port)
}

fn refuse_near_miss(name: &str, prefix: &str, known: &[String]) -> Result<(), String> {
    let normal = normalized(name);
    let rest = normal
        .strip_prefix(prefix)
        .or_else(|| normal.strip_prefix("QUORATE_")?.strip_prefix(prefix));
    let names = known.iter().filter_map(|name| name.strip_prefix(prefix));
    let meant = rest.map_or_default(|rest| near_names(rest, names));
    if meant.is_empty() {
        return Ok(());
    }
    let meant: Vec<_> = meant.iter().map(|name| format!("{prefix}{name}")).collect();
    Err(near_miss(name, &meant.join(" or ")))
}

fn near_miss(name: &str, meant: &str) -> String {
    format!(
        "{name} is no setting; did you mean {meant}? If it has another purpose, rename or unset it"
    )
}

/// Returns whether the `stem` of a setting names a credential of a port.
fn is_credential(stem: &[&str]) -> bool {
    let is_in = |list: &str, word: &str| list.split(' ').any(|it| it == word);
    stem.iter().any(|word| is_in(CREDENTIALS, word))
        && stem
            .iter()
            .all(|word| is_in(CREDENTIALS, word) || is_in(QUALIFIERS, word))
}

/// Returns whether `given` is the name of `program` with other separators, or with a mistake in one
/// word. Names that differ in a digit or in a short word, such as `SHARD1` and `SHARD2`, or
/// `ORDERS_A` and `ORDERS_B`, belong to different programs.
fn is_misspelt_program(given: &[&str], program: &[&str]) -> bool {
    let is_mistake = |given: &str, word: &str| {
        let is_plural = [(given, word), (word, given)]
            .iter()
            .any(|(long, short)| long.strip_suffix('S') == Some(short));
        // A swap is one edit only in the distance of Damerau.
        let is_swapped = strsim::levenshtein(given, word) == 2;
        let chars_min = if is_plural || is_swapped {
            SWAPPED_CHARS_MIN
        } else {
            MISSPELT_CHARS_MIN
        };
        word.len() >= chars_min
            && strsim::damerau_levenshtein(given, word) == 1
            && given
                .matches(char::is_numeric)
                .eq(word.matches(char::is_numeric))
    };
    if given.len() != program.len() {
        return given.concat() == program.concat();
    }
    let different: Vec<_> = given.iter().zip(program).filter(|(a, b)| a != b).collect();
    matches!(different[..], [(given, word)] if is_mistake(given, word))
}

/// Returns the closest of the `known` names, if `name` is nearly one of them. The names have no
/// prefix, and may also be the keys of a file.
pub fn near_names<'a>(name: &str, known: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let name = normalized(name);
    let given = words(&name);
    let known: Vec<_> = known.into_iter().map(|it| (it, normalized(it))).collect();
    let settings: Vec<_> = known.iter().map(|(it, name)| (*it, words(name))).collect();
    let is_term = |word: &str| settings.iter().any(|(_, words)| words.contains(&word));
    let distances: Vec<_> = settings
        .iter()
        .filter_map(|(setting, words)| Some((distance(&given, words, is_term)?, *setting)))
        .collect();
    let least = distances.iter().map(|(distance, _)| *distance).min();
    let closest = distances.iter().filter(|(it, _)| Some(*it) == least);
    closest.map(|(_, setting)| *setting).collect()
}

fn normalized(name: &str) -> String {
    name.to_ascii_uppercase().replace(['-', '.'], "_")
}

/// The difference between two similar names, from the smallest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Distance {
    Form,
    Suffix,
    Character,
    Word,
}

/// Returns how `given` differs from `setting`, or `None` if they are not similar. `is_term` says
/// whether any setting has a word.
fn distance(given: &[&str], setting: &[&str], is_term: impl Fn(&str) -> bool) -> Option<Distance> {
    let is_same = |(given, setting): (&[&str], &[&str])| {
        let is_reordered = given.len() == setting.len() && surplus(given, setting) == Some(vec![]);
        is_reordered || given.concat() == setting.concat()
    };
    let is_misspelt = |(given, setting): (&[&str], &[&str])| {
        let is_long = setting.join("_").len() >= MISSPELT_CHARS_MIN;
        let given = given.concat();
        let setting = setting.concat();
        given.strip_suffix('S') == Some(&setting)
            || is_long && strsim::damerau_levenshtein(&given, &setting) == 1
    };
    let differs_by_word = |(given, setting): (&[&str], &[&str])| {
        let lacks_word = surplus(setting, given).is_some_and(|words| words.len() == 1);
        let adds_term = matches!(surplus(given, setting).as_deref(), Some([word]) if is_term(word));
        given.len().min(setting.len()) >= 2 && (lacks_word || adds_term)
    };
    let whole = (given, setting);
    let stems = (stem(given), stem(setting));
    if is_same(whole) {
        Some(Distance::Form)
    } else if is_same(stems) {
        Some(Distance::Suffix)
    } else if is_misspelt(whole) || is_misspelt(stems) {
        Some(Distance::Character)
    } else if differs_by_word(whole) || differs_by_word(stems) {
        Some(Distance::Word)
    } else {
        None
    }
}

fn words(name: &str) -> Vec<&str> {
    name.split('_').filter(|word| !word.is_empty()).collect()
}

/// Returns `words` without a suffix that only says that the value is a path.
fn stem<'a, 'b>(words: &'a [&'b str]) -> &'a [&'b str] {
    match words {
        [stem @ .., "FILE" | "PATH"] if !stem.is_empty() => stem,
        _ => words,
    }
}

/// Returns the words of `all` beyond those of `part`, or `None` if `all` lacks a word of `part`.
fn surplus<'a>(all: &[&'a str], part: &[&str]) -> Option<Vec<&'a str>> {
    let mut rest = all.to_vec();
    for word in part {
        rest.remove(rest.iter().position(|other| other == word)?);
    }
    Some(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SETTINGS: &str = "ID DATA PEER PORT SERVICE_PORT REQUIREPASS SECRET_FILE TLS_CA TLS_CERT \
        CLIENT_CA CLIENT_ADMIN_CA CLIENT_SECRET_FILE CLIENT_PORT";

    /// Returns the names of the settings in `variables`, and the warnings.
    fn select(variables: &[(&str, &str)]) -> Result<(Vec<String>, Vec<String>), String> {
        let known: Vec<_> = SETTINGS.split(' ').map(|it| format!("KV_{it}")).collect();
        let variables = Variables::new(variables.iter().copied());
        let selection = variables.select("KV_", &known)?;
        let names = selection.settings.iter().map(|it| it.0.to_owned());
        Ok((names.collect(), selection.warnings))
    }

    #[test]
    fn near_miss_is_refused_with_closest_settings() {
        for (name, meant) in [
            ("KV_CLIENT_CA_FILE", "KV_CLIENT_CA"),
            ("KV_CLIENT_SECRET", "KV_CLIENT_SECRET_FILE"),
            ("KV_SECRET_PATH", "KV_SECRET_FILE"),
            ("KV_SECERT", "KV_SECRET_FILE"),
            ("KV_SECRET_FIEL", "KV_SECRET_FILE"),
            ("KV_REQUIRE_PASS", "KV_REQUIREPASS"),
            ("KV_REQUIREPAS", "KV_REQUIREPASS"),
            ("KV_PEERS", "KV_PEER"),
            ("kv_tls-ca", "KV_TLS_CA"),
            ("KV_CERT_TLS", "KV_TLS_CERT"),
            ("KV_ADMIN_CA", "KV_CLIENT_ADMIN_CA"),
            ("KV_PEER_SECRET_FILE", "KV_SECRET_FILE"),
            ("KV_CLIENT_TLS_CA_FILE", "KV_TLS_CA or KV_CLIENT_CA"),
            ("QUORATE_KV_DATA", "KV_DATA"),
        ] {
            let message = select(&[(name, "secret")]).unwrap_err();
            let expected = format!("{name} is no setting; did you mean {meant}?");
            assert!(message.starts_with(&expected), "{message}");
            assert_eq!(select(&[(name, " ")]), Ok((vec![], vec![])));
        }
    }

    #[test]
    fn other_variable_only_warns_if_it_has_prefix() {
        for name in ["KV_IP", "KV_DATE", "KV_DB_TLS_CA", "KV_FILE", "KV_", "KV_É"] {
            let warning = format!("{name} is no setting, and is ignored");
            assert_eq!(select(&[(name, "a")]), Ok((vec![], vec![warning])));
        }
        for name in ["KVM_TLS_CA", "QUORATE_TLS_CA", "TLS_CA"] {
            assert_eq!(select(&[(name, "a")]), Ok((vec![], vec![])));
        }
    }

    #[test]
    fn variables_of_kubernetes_are_skipped_even_if_named_like_settings() {
        for service in ["KV", "KV_CLIENT", "KV_CLIENTS", "KV_TLS_CA"] {
            let variables = [
                ("SERVICE_HOST", "fd00::1"),
                ("SERVICE_PORT", "80"),
                ("SERVICE_PORT_CLIENT_TLS", "80"),
                ("PORT", "tcp://[fd00::1]:80"),
                ("PORT_80_TCP", "tcp://[fd00::1]:80"),
                ("PORT_80_TCP_PROTO", "tcp"),
                ("PORT_80_TCP_PORT", "80"),
                ("PORT_53_UDP_ADDR", "fd00::1"),
            ]
            .map(|(suffix, value)| (format!("{service}_{suffix}"), value));
            let variables = variables.each_ref().map(|it| (it.0.as_str(), it.1));
            assert_eq!(select(&variables), Ok((vec![], vec![])), "{service}");
        }
        let (own, _) = select(&[("KV_PORT", "80"), ("KV_SERVICE_PORT", "81")]).unwrap();
        assert_eq!(own, ["KV_PORT", "KV_SERVICE_PORT"]);
    }

    /// Checks a single variable for `program`, which has no value for any setting.
    fn check(program: &str, name: &str, value: &str) -> Result<(), String> {
        let settings = SETTINGS
            .split(' ')
            .chain(["SMTP_PASSWORD", "SECRET_OPTIONAL"]);
        let known: Vec<_> = settings.map(|it| format!("{program}_{it}")).collect();
        let variables = Variables::new([(name, value)]);
        variables.refuse_lost_credentials(&format!("{program}_"), &known, &[])
    }

    #[test]
    fn credential_with_nearly_right_prefix_is_refused() {
        for (program, prefix) in [
            ("REMINDERS", "REMINDER"),
            ("REMINDERS", "remindres"),
            ("REMINDERS", "QUORATE"),
            ("BANK", "BANKS"),
            ("BANK", "BNAK"),
            ("MY_SHOP", "MYSHOP"),
        ] {
            let name = format!("{prefix}_CLIENT_SECRET_FILE");
            let message = check(program, &name, "a").unwrap_err();
            assert_eq!(
                message,
                near_miss(&name, &format!("{program}_CLIENT_SECRET_FILE"))
            );
        }
    }

    #[test]
    fn variable_of_other_program_is_no_lost_credential() {
        for (program, name) in [
            ("ORDERS", "QUORATE_SECRET_FILE"),
            ("ORDERS", "QUORATE_TLS_CA"),
            ("ORDERS", "QUORATE_TLS_CERT"),
            ("ORDERS", "QUORATE_KV_CLIENT_SECRET_FILE"),
            ("ORDERS", "OAUTH_CLIENT_SECRET"),
            ("ORDERS", "CLIENT_SECRET"),
            ("ORDERS", "ORDER_ID"),
            ("SESSIONS", "SESSION_SECRET"),
            ("ORDERS", "ORDER_SERVICE_PORT"),
            ("ORDERS", "ORDERS2_SECRET_FILE"),
            ("SHARD1", "SHARD2_SECRET_FILE"),
            ("ORDERS_A", "ORDERS_B_SECRET_FILE"),
            ("BANK", "RANK_SECRET_FILE"),
            ("KV", "VK_CLIENT_SECRET"),
        ] {
            assert_eq!(check(program, name, "a"), Ok(()), "{name}");
        }
    }

    #[test]
    fn empty_variable_is_refused_only_for_credential_of_port() {
        for name in ["KV_SECRET_FILE", "KV_REQUIREPASS", "KV_CLIENT_ADMIN_CA"] {
            assert!(check("KV", name, " ").is_err_and(|it| it.contains("is empty")));
        }
        for name in [
            "KV_DATA",
            "KV_SMTP_PASSWORD",
            "KV_SECRET_OPTIONAL",
            "QUORATE_CLIENT_CA",
        ] {
            assert_eq!(check("KV", name, ""), Ok(()), "{name}");
        }
    }
}
