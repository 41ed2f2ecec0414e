//! The steps that an engine must pass to be called stable.

use crate::project::ENGINES;

/// The names of the steps, each with the engines that need the step.
const REQUIRED: [(&str, &[&str]); 10] = [
    ("readme", &ENGINES),
    ("tests", &ENGINES),
    ("released", &ENGINES),
    ("proofs", &ENGINES),
    ("simulation-long", &ENGINES),
    ("tests-multi-paxos", &["multi-paxos"]),
    ("tests-paxos", &["paxos"]),
    ("outside", &ENGINES),
    ("nemesis-long", &ENGINES),
    ("mutants", &ENGINES),
];

/// Returns the names of the steps that any of `engines` needs.
pub(crate) fn steps(engines: &[String]) -> Vec<String> {
    let is_selected = |engine: &&str| engines.iter().any(|name| name == engine);
    REQUIRED
        .iter()
        .filter(|(_, needed_by)| needed_by.iter().any(is_selected))
        .map(|(step, _)| (*step).to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn required_steps_exist() {
        for (step, _) in REQUIRED {
            crate::steps::named(step).unwrap();
        }
    }

    #[test]
    fn steps_of_one_engine_omit_those_of_other_engines() {
        let steps = steps(&["paxos".to_owned()]);
        assert!(steps.iter().any(|step| step == "tests-paxos"));
        assert!(!steps.iter().any(|step| step.ends_with("multi-paxos")));
    }

    #[test]
    fn contributing_lists_required_steps() {
        let page = include_str!("../../CONTRIBUTING.md");
        let mut sections = page.split("\n## ");
        let section = sections.find(|section| section.starts_with("Stable engines\n"));
        let last_cells = section
            .unwrap()
            .lines()
            .filter_map(|line| line.strip_suffix(" |")?.rsplit('|').next());
        let listed = last_cells.flat_map(|cell| cell.split('`').skip(1).step_by(2));
        assert_eq!(
            listed.collect::<BTreeSet<_>>(),
            REQUIRED.map(|(step, _)| step).into()
        );
    }
}
