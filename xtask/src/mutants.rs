//! The step that runs cargo-mutants on the engines. A *mutant* is the code with one small change,
//! and it *survives* if all tests pass. Only the mutants that are listed as equivalent may survive.
//!
//! `.cargo/mutants.toml` has the scope, and `docs/dev/testing.md` describes the lists.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use xshell::{Shell, cmd};

use crate::project::{Project, require};

/// The directory with the lists of equivalent mutants.
const EQUIVALENT: &str = "xtask/equivalent-mutants";

/// The mutated packages, each with the other packages whose tests must catch its mutants.
const PACKAGES: [(&str, &[&str]); 4] = [
    ("quorate-raft", &[]),
    ("quorate-paxos", &[]),
    ("quorate-consensus-api", &["quorate-raft", "quorate-paxos"]),
    ("quorate-engine", &["quorate-raft", "quorate-paxos"]),
];

/// A mutant in the scope.
struct Mutant {
    /// The name in cargo-mutants: `FILE:LINE:COLUMN: CHANGE`.
    name: String,
    /// The first two lines of the mutant's entry in a list. The key identifies exactly one mutant,
    /// and has no line number, so that edits elsewhere in the file leave the entry valid.
    key: String,
    /// Whether the mutant changes an operator in the switch of a seeded bug.
    is_in_switch: bool,
}

/// The names of the mutants that were run, by their outcome. A mutant that makes a test hang, or
/// that does not compile, is in neither set.
#[derive(Default)]
struct Outcomes {
    caught: BTreeSet<String>,
    survived: BTreeSet<String>,
}

/// Runs the mutants that `QUORATE_MUTANTS` and `QUORATE_SHARD` select, or all mutants.
pub(crate) fn check(project: &Project) -> Result<()> {
    let sh = project.shell()?;
    require(&sh, &["cargo-mutants", "cargo-nextest"])?;
    sh.set_var("CARGO_INCREMENTAL", "1");
    // A relative path, so that each copy of the tree builds in its own directory.
    sh.set_var("CARGO_TARGET_DIR", "target");

    let packages = PACKAGES.map(|(package, _)| format!("--package={package}"));
    let names = cmd!(sh, "cargo mutants --list --colors=never {packages...}").read()?;
    let mutants = identify(&names, |file| Ok(sh.read_file(file)?))?;
    let mut lists = Vec::new();
    for path in sh.read_dir(EQUIVALENT)? {
        lists.push(sh.read_file(path)?);
    }
    let equivalent = parse_entries(&lists.join("\n\n"), &mutants)?;

    let mut outcomes = Outcomes::default();
    let selection = selection(&sh, &mutants);
    for (package, others) in PACKAGES {
        let output = project.target().join("mutants").join(package);
        sh.remove_path(&output)?;
        sh.create_dir(&output)?;
        // `--test-package` would omit these tests from the run without a mutant.
        let others = others
            .iter()
            .map(|other| format!("--cargo-arg=--package={other}"));
        let selection = &selection;
        let run = cmd!(
            sh,
            "cargo mutants --package={package} --output={output} {others...} {selection...}"
        );
        let status = Command::from(run).status()?;
        // Exit code 2 means that a mutant survived, and 3 that a mutant made a test hang.
        ensure!(
            matches!(status.code(), Some(0 | 2 | 3)),
            "cargo-mutants ended with {status}; its logs are in {output}"
        );
        for (file, names) in [
            ("caught.txt", &mut outcomes.caught),
            ("missed.txt", &mut outcomes.survived),
        ] {
            let text = sh.read_file(output.join("mutants.out").join(file))?;
            names.extend(text.lines().map(str::to_owned));
        }
    }
    judge(&mutants, &equivalent, &outcomes)
}

/// Returns the arguments of cargo-mutants that select the mutants to run.
fn selection(sh: &Shell, mutants: &[Mutant]) -> Vec<String> {
    let mut arguments = Vec::new();
    for (variable, option) in [("QUORATE_MUTANTS", "--re"), ("QUORATE_SHARD", "--shard")] {
        let value = sh.var(variable).unwrap_or_default();
        if !value.is_empty() {
            arguments.push(format!("{option}={value}"));
        }
    }
    // The switches are off in this build, and the step `seeded-bugs-all` checks them.
    for mutant in mutants.iter().filter(|mutant| mutant.is_in_switch) {
        if let Some((position, _)) = mutant.name.split_once(' ') {
            arguments.push(format!("--exclude-re=^{position} .* in "));
        }
    }
    arguments
}

/// Returns the mutants with these `names`, one on each line. `read` returns the text of a file.
fn identify(names: &str, read: impl Fn(&str) -> Result<String>) -> Result<Vec<Mutant>> {
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for name in names.lines() {
        let [file, line, column, change] = name.splitn(4, ':').collect::<Vec<_>>()[..] else {
            bail!("cargo-mutants listed {name:?}, which is not the name of a mutant");
        };
        let position: (usize, usize) = (line.parse()?, column.parse()?);
        let text = read(file)?;
        let code = text.lines().nth(position.0 - 1);
        let code = code.with_context(|| format!("{file} has no line {line}"))?;
        let group = (format!("{file}:{change}"), code.trim().to_owned());
        alike.entry(group).or_default().push((position, name));
    }
    let mut mutants = Vec::new();
    for ((change, code), mut group) in alike {
        group.sort_unstable();
        for (number, (_, name)) in (1..).zip(&group) {
            let key = match group.len() {
                1 => format!("{change}\n    {code}"),
                count => format!("{change} ({number} of {count})\n    {code}"),
            };
            mutants.push(Mutant {
                name: (*name).to_owned(),
                key,
                // Only the mutants that replace a whole function lack the word "in".
                is_in_switch: code.contains("mutated(\"") && change.contains(" in "),
            });
        }
    }
    Ok(mutants)
}

/// Returns the keys of the entries in `text`. Fails unless each entry has a reason, and is the only
/// entry of one of the `mutants`.
fn parse_entries(text: &str, mutants: &[Mutant]) -> Result<BTreeSet<String>> {
    let lines = text.lines().filter(|line| !line.starts_with('#'));
    let lines: Vec<_> = lines.map(str::trim_end).collect();
    let mut keys = BTreeSet::new();
    let mut problems = Vec::new();
    for entry in lines.split(|line| line.is_empty()) {
        let problem = match entry {
            [] => continue,
            [change, code, _reason, ..] => {
                let key = format!("{change}\n{code}");
                if !mutants.iter().any(|mutant| mutant.key == key) {
                    "This entry matches no mutant. Update or remove it"
                } else if !keys.insert(key) {
                    "This entry is a duplicate. Remove it"
                } else {
                    continue;
                }
            }
            _ => "This entry needs three lines: the mutant, its line of code, and the reason",
        };
        problems.push(format!("{problem}:\n{}", entry.join("\n")));
    }
    ensure!(
        problems.is_empty(),
        "invalid entries in {EQUIVALENT}\n\n{}",
        problems.join("\n\n")
    );
    Ok(keys)
}

/// Fails unless the survivors are exactly the `equivalent` mutants that were run.
fn judge(mutants: &[Mutant], equivalent: &BTreeSet<String>, outcomes: &Outcomes) -> Result<()> {
    ensure!(
        !outcomes.caught.is_empty() || !outcomes.survived.is_empty(),
        "no mutant was tested; check QUORATE_MUTANTS and QUORATE_SHARD"
    );
    let mutant_named = |name: &String| {
        let mutant = mutants.iter().find(|mutant| mutant.name == *name);
        mutant.with_context(|| format!("the code of {name} changed during the run"))
    };
    let mut problems = Vec::new();
    for name in &outcomes.survived {
        let key = &mutant_named(name)?.key;
        if !equivalent.contains(key) {
            problems.push(format!(
                "{name} survived. Add a test, remove the redundant code, or add this entry with \
                 a reason to {EQUIVALENT}:\n{key}"
            ));
        }
    }
    for name in &outcomes.caught {
        let key = &mutant_named(name)?.key;
        if equivalent.contains(key) {
            problems.push(format!(
                "A test caught {name}. Remove this entry from {EQUIVALENT}:\n{key}"
            ));
        }
    }
    ensure!(
        problems.is_empty(),
        "the survivors differ from the list of equivalent mutants\n\n{}",
        problems.join("\n\n")
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const CODE: &str = "fn f() {\n    a > b && c > d\n}";
    const FIRST: &str = "a.rs:2:7: replace > with >= in f";
    const SECOND: &str = "a.rs:2:16: replace > with >= in f";
    const ENTRY: &str = "a.rs: replace > with >= in f (1 of 2)\n    a > b && c > d\n    Why.\n";

    fn mutants_of(code: &str, names: &[&str]) -> Vec<Mutant> {
        identify(&names.join("\n"), |_| Ok(code.to_owned())).unwrap()
    }

    fn verdict(list: &str, caught: &[&str], survived: &[&str]) -> Result<()> {
        let mutants = mutants_of(CODE, &[SECOND, FIRST]);
        let outcomes = Outcomes {
            caught: caught.iter().map(ToString::to_string).collect(),
            survived: survived.iter().map(ToString::to_string).collect(),
        };
        judge(&mutants, &parse_entries(list, &mutants)?, &outcomes)
    }

    #[track_caller]
    fn assert_fails(result: Result<()>, text: &str) {
        let error = result.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }

    #[test]
    fn survivor_passes_only_with_its_own_entry() {
        verdict(ENTRY, &[SECOND], &[FIRST]).unwrap();
        assert_fails(verdict("", &[SECOND], &[FIRST]), "(1 of 2)");
        assert_fails(verdict(ENTRY, &[], &[FIRST, SECOND]), "(2 of 2)");
    }

    #[test]
    fn entry_of_caught_mutant_fails() {
        assert_fails(verdict(ENTRY, &[FIRST], &[]), "A test caught");
    }

    #[test]
    fn run_without_mutants_fails() {
        assert_fails(verdict("", &[], &[]), "no mutant was tested");
    }

    #[test]
    fn invalid_entry_fails_even_if_its_mutant_is_not_run() {
        for (list, problem) in [
            (ENTRY.replace("c > d", "c > e"), "matches no mutant"),
            (ENTRY.replace(" (1 of 2)", ""), "matches no mutant"),
            (ENTRY.replace("Why.", ""), "needs three lines"),
            (format!("{ENTRY}\n{ENTRY}"), "duplicate"),
        ] {
            assert_fails(verdict(&list, &[SECOND], &[]), problem);
        }
    }

    #[test]
    fn entry_after_shift_of_lines_still_matches() {
        let names = [FIRST, SECOND].map(|name| name.replace(":2:", ":3:"));
        let mutants = mutants_of(&format!("\n{CODE}"), &[&names[0], &names[1]]);
        assert_eq!(parse_entries(ENTRY, &mutants).unwrap().len(), 1);
    }

    #[test]
    fn function_that_begins_with_switch_is_still_replaced() {
        let names = ["a.rs:1:1: replace f with ()", "a.rs:1:4: delete ! in f"];
        for mutant in mutants_of("if !mutated(\"bug\") {", &names) {
            assert_eq!(mutant.is_in_switch, mutant.name == names[1]);
        }
    }
}
