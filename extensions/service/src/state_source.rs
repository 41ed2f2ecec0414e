//! [`StateSource`]: the state of a service, with the flags that it depends on.

use clap::{Arg, ArgMatches, Args, Command};
use quorate::StateMachine;
use quorate_program::Explanation;

use crate::state::State;

/// The way `T` to open a state, such as a [`State`], which may depend on flags of the service.
pub(crate) struct StateSource<T> {
    pub(crate) is_on_disk: bool,
    /// Adds the flags to a command that opens the state.
    pub(crate) add_flags: fn(Command) -> Command,
    read: Box<ReadState<T>>,
}

type ReadState<T> = dyn Fn(&ArgMatches) -> Result<T, clap::Error>;

impl<T> StateSource<T> {
    /// Creates the source of the state that `state` returns for the flags `A`.
    pub(crate) fn with_flags<A: Args>(is_on_disk: bool, state: impl Fn(A) -> T + 'static) -> Self {
        Self {
            is_on_disk,
            add_flags: add_service_flags::<A>,
            read: Box::new(move |matches| A::from_arg_matches(matches).map(&state)),
        }
    }

    /// Returns the state for the `matches` of a command that has the flags.
    pub(crate) fn state(&self, matches: &ArgMatches) -> Result<T, Explanation> {
        (self.read)(matches).map_err(Explanation::new)
    }
}

impl<S: StateMachine> From<State<S>> for StateSource<State<S>> {
    fn from(state: State<S>) -> Self {
        Self {
            is_on_disk: state.is_on_disk(),
            add_flags: |command| command,
            read: Box::new(move |_| Ok(state.clone())),
        }
    }
}

/// Adds the flags of `F` to `command`, unless it has them already as a part of other flags.
pub(crate) fn add_service_flags<F: Args>(command: Command) -> Command {
    let is_known = |flag: &Arg| {
        let mut known = command.get_arguments();
        known.any(|it| it.get_id() == flag.get_id() && it.get_help() == flag.get_help())
    };
    if F::augment_args(Command::new("flags"))
        .get_arguments()
        .all(is_known)
    {
        return command;
    }
    // `augment_args` would replace the description by the doc comment of `F`.
    let about = command.get_about().cloned().unwrap_or_default();
    let command = F::augment_args(command.next_help_heading("Service"));
    command.about(about).long_about(None)
}
