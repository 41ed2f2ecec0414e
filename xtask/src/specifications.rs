//! The steps that check the TLA+ specifications in `spec/`, and validate traces of the simulator
//! against them.

use anyhow::{Context, Result, ensure};
use cargo_metadata::camino::Utf8Path;

use crate::project::Project;
use crate::suites::{TestBuild, Which, allow_long_tests, run_tests};
use crate::tlc::{Bounds, Configuration, Tlc, entries, files};

/// Checks the configurations with exactly these bounds, and their seeded bugs.
pub(crate) fn check(project: &Project, bounds: Bounds) -> Result<()> {
    let tlc = Tlc::find(project, bounds)?;
    let mut failures = Vec::new();
    for directory in entries(&project.root().join("spec"))?
        .into_iter()
        .filter(|path| path.is_dir())
    {
        for (name, configuration) in configurations(&directory)? {
            if configuration.bounds == bounds {
                failures.extend(check_configuration(
                    &tlc,
                    &directory,
                    &name,
                    &configuration,
                )?);
            }
        }
    }
    ensure!(failures.is_empty(), "\n{}", failures.join("\n"));
    Ok(())
}

fn read_configuration(path: &Utf8Path) -> Result<Configuration> {
    let text = std::fs::read_to_string(path).with_context(|| format!("cannot read {path}"))?;
    Configuration::parse(text).with_context(|| path.to_string())
}

/// Returns the configurations of a specification, by name. Fails unless each property has a seeded
/// bug.
fn configurations(directory: &Utf8Path) -> Result<Vec<(String, Configuration)>> {
    let mut all = Vec::new();
    for path in files(directory, "cfg")? {
        all.push((
            path.file_stem().unwrap_or_default().to_owned(),
            read_configuration(&path)?,
        ));
    }
    ensure!(
        all.iter().any(|(_, it)| it.bounds == Bounds::Small),
        "{directory} has no configuration with small bounds"
    );
    let violated: Vec<_> = all
        .iter()
        .flat_map(|(_, it)| &it.bugs)
        .map(|(_, property)| property)
        .collect();
    for property in all
        .iter()
        .flat_map(|(_, it)| &it.properties)
        .filter(|property| *property != "TypeOK")
    {
        ensure!(
            violated.contains(&property),
            "{directory}: no seeded bug violates {property}; add a bug"
        );
    }
    Ok(all)
}

/// Returns a line for each run that did not end as expected.
fn check_configuration(
    tlc: &Tlc,
    source: &Utf8Path,
    name: &str,
    configuration: &Configuration,
) -> Result<Vec<String>> {
    let specification = source.file_name().unwrap_or_default();
    let (initial, rest) = specification
        .split_at_checked(1)
        .context("a specification has no name")?;
    let module = initial.to_uppercase() + rest;
    let mut failures = Vec::new();

    let directory = tlc.prepare(&format!("{specification}/{name}"), &[source])?;
    let output = tlc.run(&directory, &module, &configuration.without_bug())?;
    if output.has_passed() {
        let missed = configuration
            .reaches
            .iter()
            .filter(|predicate| !output.has_reached(predicate));
        failures.extend(
            missed.map(|predicate| format!("{source}/{name}.cfg: no state satisfies {predicate}")),
        );
    } else {
        print!("{}", output.0);
        failures.push(format!(
            "{source}/{name}.cfg has an error; see {directory}/output.txt"
        ));
    }
    for (bug, property) in &configuration.bugs {
        let directory = tlc.prepare(
            &format!("{specification}/{name}.{bug}.{property}"),
            &[source],
        )?;
        if !tlc
            .run(&directory, &module, &configuration.with_bug(bug, property))?
            .violates(property)
        {
            failures.push(format!(
                "the bug {bug} does not violate {property}; see {directory}/output.txt"
            ));
        }
    }
    Ok(failures)
}

/// Records runs of the simulator of transactions, and validates them against `spec/splits`.
pub(crate) fn traces(project: &Project, bounds: Bounds) -> Result<()> {
    let tlc = Tlc::find(project, Bounds::Small)?;
    let directory = tlc.prepare("recordings", &[])?;
    let TestBuild {
        sh, mut arguments, ..
    } = TestBuild::new(project)?;
    arguments.push("--lib".to_owned());
    allow_long_tests(&sh);
    sh.set_var("QUORATE_TRACES", &directory);
    let test = if bounds == Bounds::Small {
        "few_traces_for_tlc"
    } else {
        "many_traces_for_tlc"
    };
    run_tests(&sh, &arguments, Which::Named(test))?;
    validate(&tlc, &project.root().join("spec/splits"), &directory)
}

/// Checks that TLC rejects the traces `bug-*.tla` of `recordings`, and accepts the other traces.
fn validate(tlc: &Tlc, specification: &Utf8Path, recordings: &Utf8Path) -> Result<()> {
    let source = specification.join("trace");
    let configuration = read_configuration(&source.join("Trace.cfg"))?;
    let mut missed = configuration.reaches.clone();
    let mut failures = Vec::new();
    let mut rejected = 0;
    for path in files(recordings, "tla")? {
        let name = path.file_stem().unwrap_or_default();
        let recording = tlc.sh.read_file(&path)?;
        let directory = tlc.prepare(&format!("traces/{name}"), &[specification, &source])?;
        tlc.sh
            .write_file(directory.join("Recording.tla"), &recording)?;
        let output = tlc.run(&directory, "Trace", &configuration.without_bug())?;
        let depth = output.depth().filter(|_| output.has_passed());
        match (
            depth.map(|depth| first_unmatched(&recording, depth)),
            name.starts_with("bug-"),
        ) {
            (None, _) => failures.push(format!("{name} has an error; see {directory}/output.txt")),
            (Some(None), false) => missed.retain(|predicate| !output.has_reached(predicate)),
            (Some(None), true) => {
                failures.push(format!("{path} has a seeded bug, and was accepted"));
            }
            (Some(Some((line, event))), false) => {
                failures.push(format!(
                    "{path}:{line}: the specification does not allow {event}"
                ));
            }
            (Some(Some((line, event))), true) => {
                println!("    rejected as expected, in line {line}: {event:.80}");
                rejected += 1;
            }
        }
    }
    failures.extend(
        missed
            .iter()
            .map(|predicate| format!("no accepted trace reaches {predicate}")),
    );
    ensure!(failures.is_empty(), "\n{}", failures.join("\n"));
    ensure!(rejected > 0, "{recordings} has no trace with a seeded bug");
    Ok(())
}

/// Returns the line number and the text of the first event that TLC has not matched. The `depth`
/// counts the initial state, and one state for each event.
fn first_unmatched(recording: &str, depth: usize) -> Option<(usize, &str)> {
    (1..)
        .zip(recording.lines())
        .filter(|(_, line)| line.starts_with("[op"))
        .nth(depth.saturating_sub(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trace_with_too_few_states_names_first_unmatched_event() {
        let recording = "Events == <<\n[op |-> 1],\n[op |-> 2]\n>>";
        assert_eq!(first_unmatched(recording, 2), Some((3, "[op |-> 2]")));
        assert_eq!(first_unmatched(recording, 3), None);
    }

    #[test]
    fn every_property_of_every_specification_has_a_seeded_bug() {
        for directory in
            entries(&Utf8Path::new(env!("CARGO_MANIFEST_DIR")).join("../spec")).unwrap()
        {
            configurations(&directory).unwrap();
        }
    }
}
