//! `.ci/run` runs what `cargo test` leaves out, and builds third-party crates once.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::assert_none;
use crate::tree::{Source, files, packages, page};

/// The tests of a package that need the feature `long` and that the script does not name.
fn left_out(package: &Value, script: &str) -> Vec<String> {
    let targets = package["targets"].as_array().into_iter().flatten();
    let is_long = |target: &&Value| {
        let needs = target["required-features"].as_array().into_iter().flatten();
        needs.into_iter().any(|feature| feature == "long")
    };
    let names = targets.filter(is_long).filter_map(|target| target["name"].as_str());
    let words: Vec<&str> = script.split_whitespace().collect();
    let unnamed = names.filter(|name| !words.windows(2).any(|pair| pair == ["--test", *name]));
    unnamed.map(|name| format!(".ci/run: does not run the long test {name}")).collect()
}

/// The suites that mount an ignored test on each engine, and whose ignored tests the script does not run.
fn ignored_and_left_out(sources: &[Source], script: &str) -> Vec<String> {
    let is_mounted = |line: &str| line.trim_start().starts_with("#[ignore") && line.ends_with(',');
    let mounting = sources.iter().filter(|source| source.text.lines().any(is_mounted));
    let suites = mounting.filter_map(|source| source.path.trim_end_matches(".rs").split('/').nth(1));
    let is_run = |suite: &str| {
        script.lines().any(|line| line.contains(&format!("--test {suite} ")) && line.contains("-ignored "))
    };
    let unnamed = suites.filter(|suite| !is_run(suite));
    unnamed.map(|suite| format!(".ci/proofs: does not run the ignored tests of {suite}")).collect()
}

/// The third-party crates that these packages use, and the features that they ask for, as `crate/feature`.
fn asked_for<'a>(packages: impl IntoIterator<Item = &'a Value>) -> BTreeSet<String> {
    let dependencies = packages.into_iter().filter_map(|of| of["dependencies"].as_array()).flatten();
    let mut asked = BTreeSet::new();
    for dependency in dependencies.filter(|dependency| dependency["path"].is_null()) {
        let name = dependency["name"].as_str().unwrap_or_default();
        let features = dependency["features"].as_array().into_iter().flatten().filter_map(Value::as_str);
        asked.extend(features.map(|feature| format!("{name}/{feature}")).chain([name.to_owned()]));
    }
    asked
}

/// Where the package `unified` differs from what all others ask for together.
fn not_unified(packages: &[Value]) -> Vec<String> {
    let (unified, others): (Vec<_>, Vec<_>) = packages.iter().partition(|of| of["name"] == "unified");
    let (unified, others) = (asked_for(unified), asked_for(others));
    let in_full = |asked: &str| {
        asked.split_once('/').is_some_and(|(name, _)| unified.contains(&format!("{name}/full")))
    };
    let lacking = others.difference(&unified).filter(|asked| !in_full(asked));
    let lacking = lacking.map(|asked| format!("tests/unified/Cargo.toml: lacks {asked}"));
    let unused =
        unified.difference(&others).map(|had| format!("tests/unified/Cargo.toml: nobody uses {had}"));
    lacking.chain(unused).collect()
}

#[test]
fn third_party_crates_are_built_with_the_same_features_in_every_step() {
    assert_none(not_unified(&packages()));
}

#[test]
fn a_feature_that_is_not_unified_is_complained_about() {
    let package = |of: &str, on: &str, features: &[&str]| {
        let dependency = serde_json::json!({ "name": on, "features": features });
        serde_json::json!({ "name": of, "dependencies": [dependency] })
    };
    let complaints = |ours: Value, unified: Value| not_unified(&[ours, unified]).join("; ");
    let lacking = complaints(package("a", "clap", &["env"]), package("unified", "clap", &[]));
    assert_eq!(lacking, "tests/unified/Cargo.toml: lacks clap/env");
    let unused = complaints(package("a", "clap", &[]), package("unified", "clap", &["env"]));
    assert_eq!(unused, "tests/unified/Cargo.toml: nobody uses clap/env");
    assert_eq!(
        complaints(package("a", "tokio", &["rt", "full"]), package("unified", "tokio", &["full"])),
        ""
    );
}

#[test]
fn every_long_test_runs() {
    let script = page(".ci/run");
    assert_none(packages().iter().flat_map(|package| left_out(package, &script)));
}

#[test]
fn a_long_test_that_does_not_run_is_complained_about() {
    let target = |name: &str, needs: &str| serde_json::json!({ "name": name, "required-features": [needs] });
    let package =
        serde_json::json!({ "targets": [target("a", "long"), target("b", "long"), target("c", "file")] });
    assert_eq!(left_out(&package, "cargo test --test a --lib b"), [".ci/run: does not run the long test b"]);
}

#[test]
fn every_ignored_test_that_is_mounted_on_engines_runs() {
    assert_none(ignored_and_left_out(&files("rs"), &page(".ci/proofs")));
}

#[test]
fn an_ignored_test_that_does_not_run_is_complained_about() {
    let sources = ["tests/a/main.rs", "tests/b.rs"].map(|path| Source::new(path, "    #[ignore] sample,"));
    let complaints = ignored_and_left_out(&sources, "--test a -- --include-ignored -q\n--test b -q");
    assert_eq!(complaints, [".ci/proofs: does not run the ignored tests of b"]);
}
