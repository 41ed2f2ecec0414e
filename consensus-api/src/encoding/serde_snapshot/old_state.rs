//! [`OldState`]: frees a state before a snapshot replaces it, if its type has an empty value.

use std::ops::Deref;

/// The state that a restore is about to replace.
///
/// `OldState(state).free()` compiles for any type. If the type is not known to implement `Default`,
/// method resolution dereferences to [`WithoutDefault`], whose method does nothing.
#[derive(Debug)]
pub struct OldState<'a, S>(pub &'a mut S);

impl<S: Default> OldState<'_, S> {
    /// Replaces the state with an empty state.
    pub fn free(self) {
        *self.0 = S::default();
    }
}

impl<S> Deref for OldState<'_, S> {
    type Target = WithoutDefault;

    fn deref(&self) -> &WithoutDefault {
        &WithoutDefault
    }
}

/// A state that has no empty value.
#[derive(Debug)]
pub struct WithoutDefault;

impl WithoutDefault {
    /// Does nothing. The state stays in memory until the new state is complete.
    pub const fn free(&self) {}
}

#[cfg(test)]
mod tests {
    use serde::{Deserialize, Serialize};

    use crate::{ApplyContext, Snapshot, StateMachine};

    /// Defines a state machine with these derives and arguments of the macro.
    macro_rules! machine {
        ($name:ident, [$($derive:ident)?], $($formats:tt)*) => {
            #[derive(Clone, PartialEq, Debug, Serialize, Deserialize, $($derive)?)]
            struct $name(Vec<u8>);

            impl StateMachine for $name {
                type Command = ();
                type Response = ();

                fn apply(&mut self, _: ApplyContext, (): ()) {}

                crate::snapshot_with_serde!($($formats)*);
            }
        };
    }

    machine!(Plain, [Default],);
    machine!(Versioned, [Default], 0 => Self, 1 => Self);
    machine!(NoDefault, [],);

    /// Returns the state at the time of the first read of a restore, which an empty input ends.
    fn at_first_read<S: StateMachine>(mut state: S) -> S {
        state.restore(&mut std::io::empty()).unwrap_err();
        state
    }

    #[test]
    fn restore_with_default_frees_old_state_before_reading() {
        assert_eq!(at_first_read(Plain(vec![7])), Plain::default());
        assert_eq!(at_first_read(Versioned(vec![7])), Versioned::default());
    }

    #[test]
    fn restore_without_default_replaces_state() {
        let mut bytes = Vec::new();
        NoDefault(vec![8]).snapshot().write_to(&mut bytes).unwrap();
        let mut state = NoDefault(vec![7]);
        state.restore(&mut &bytes[..]).unwrap();
        assert_eq!(state, NoDefault(vec![8]));
    }
}
