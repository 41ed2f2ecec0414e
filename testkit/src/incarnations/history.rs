//! [`History`]: the single sequence of states that the replicas of an incarnation may pass through.

use std::collections::BTreeSet;

use super::Property;

/// The result of a check. An error has the violated property and a description.
pub(super) type Checked = Result<(), (Property, String)>;

/// The values that one lifetime of the group has applied, and those that its clients have sent.
pub(super) struct History {
    /// The values of the initial state, and then the applied commands.
    values: Vec<u64>,
    initial_len: usize,
    /// The commands that clients have sent to this incarnation.
    pub(super) sent: BTreeSet<u64>,
    /// The length of the shortest state that has all acknowledged writes.
    pub(super) acknowledged_len: usize,
}

impl History {
    pub(super) fn new(initial: Vec<u64>) -> Self {
        let len = initial.len();
        Self {
            values: initial,
            initial_len: len,
            sent: BTreeSet::new(),
            acknowledged_len: len,
        }
    }

    /// Checks a state that a replica restores, or applies a command to.
    pub(super) fn check_state(&self, state: &[u64]) -> Checked {
        self.check_prefix(state, self.initial_len)
    }

    /// Checks that a state is in the sequence, and has at least `len_min` values.
    pub(super) fn check_prefix(&self, state: &[u64], len_min: usize) -> Checked {
        if state.len() >= len_min && self.values.starts_with(state) {
            return Ok(());
        }
        Err((
            Property::Agreement,
            format!(
                "has {state:?}, not {len_min} or more values of {:?}",
                self.values
            ),
        ))
    }

    /// Checks that a replica may apply `command` to `state`, and records the command.
    pub(super) fn apply(&mut self, state: &[u64], command: u64) -> Checked {
        if !self.sent.contains(&command) {
            return Err((
                Property::Isolation,
                format!("applies command {command} of another incarnation"),
            ));
        }
        self.check_state(state)?;
        match self.values.get(state.len()) {
            Some(other) if *other != command => {
                return Err((
                    Property::Agreement,
                    format!("applies command {command} in the place of {other}"),
                ));
            }
            Some(_) => {}
            None => self.values.push(command),
        }
        if state.contains(&command) {
            return Err((
                Property::Sessions,
                format!("applies command {command} twice"),
            ));
        }
        Ok(())
    }

    /// Returns the value at `position` of the state.
    pub(super) fn value_at(&self, position: usize) -> Option<u64> {
        self.values.get(position).copied()
    }

    /// Checks a client's response to `command`. The response contains a command and that command's
    /// position in the state.
    pub(super) fn acknowledge(
        &mut self,
        command: u64,
        (answered, position): (u64, u64),
    ) -> Checked {
        if answered != command {
            return Err((
                Property::Sessions,
                format!("answers command {command} with the response to {answered}"),
            ));
        }
        if self.values.get(position as usize) != Some(&command) {
            return Err((
                Property::Agreement,
                format!("acknowledges command {command}, which is not at {position}"),
            ));
        }
        self.acknowledged_len = self.acknowledged_len.max(position as usize + 1);
        Ok(())
    }
}
