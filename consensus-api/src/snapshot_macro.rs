//! The macro [`snapshot_with_serde!`](crate::snapshot_with_serde).

/// Implements the snapshot items of a [`StateMachine`](crate::StateMachine) by cloning the state
/// and serializing the clone.
///
/// Use the macro inside `impl StateMachine`, for a type that is `Clone`, `Serialize` and
/// `Deserialize`. If the type is also `Default`, a restore frees the old state before it reads the
/// new state. Otherwise both states are in memory until the restore ends.
///
/// | invocation | effect |
/// |---|---|
/// | `snapshot_with_serde!()` | writes the state with postcard |
/// | `snapshot_with_serde!(json)` | writes the state as JSON; needs the feature `json` |
/// | `snapshot_with_serde!(protobuf)` | writes a state that is a `prost` message; needs the feature `protobuf` |
/// | `snapshot_with_serde!(0 => Old, 1 => Self)` | writes the format of the version that the members agreed on |
/// | `snapshot_with_serde!(nonblocking)` | also makes [`may_block`](crate::StateMachine::may_block) return `false`, which is faster |
///
/// `nonblocking,` may precede any of the other arguments.
///
/// # Changing the format
///
/// List each format of the state with the [state machine
/// version](crate::StateMachine::machine_version) that introduced it. The first format is that of
/// version 0, and the last format is `Self`. Each format must convert from and to the state. In a
/// list, JSON and Protocol Buffers are `Json<T>` and `Protobuf<T>`: a cluster switches to JSON with
/// `snapshot_with_serde!(0 => Self, 1 => Json<Self>)`.
///
/// **Until a version is agreed, a conversion to the earlier format and back must give the same
/// state.** The members convert at different log positions, so their states would otherwise diverge.
/// That is why this counter counts no command before version 1 is agreed.
///
/// ```
/// use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
/// use serde::{Deserialize, Serialize};
///
/// /// The state since version 1.
/// #[derive(Clone, Default, Serialize, Deserialize)]
/// struct Counter {
///     sum: u64,
///     /// The number of commands since version 1 was agreed.
///     commands: u64,
///     #[serde(skip)]
///     version: u32,
/// }
///
/// /// The state of version 0.
/// #[derive(Serialize, Deserialize)]
/// struct Counter0 {
///     sum: u64,
/// }
///
/// impl From<Counter> for Counter0 {
///     fn from(Counter { sum, .. }: Counter) -> Self {
///         Self { sum }
///     }
/// }
///
/// impl From<Counter0> for Counter {
///     fn from(Counter0 { sum }: Counter0) -> Self {
///         Self { sum, ..Self::default() }
///     }
/// }
///
/// impl StateMachine for Counter {
///     type Command = u64;
///     type Response = u64;
///
///     fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
///         self.sum = self.sum.saturating_add(add);
///         if self.version >= 1 {
///             self.commands += 1;
///         }
///         self.sum
///     }
///
///     fn machine_version(&self) -> u32 {
///         1
///     }
///
///     fn version_agreed(&mut self, version: u32) {
///         self.version = version;
///     }
///
///     snapshot_with_serde!(0 => Counter0, 1 => Self);
/// }
/// #
/// # // A member that restores the old format must get the state of a member that kept running.
/// # use quorate_consensus_api::{Index, LogTime, Snapshot};
/// # let mut running = Counter::default();
/// # running.apply(ApplyContext { index: Index(1), offset: 0, time: LogTime::ZERO }, 7);
/// # let mut bytes = Vec::new();
/// # running.snapshot_at(0).write_to(&mut bytes).unwrap();
/// # let mut restored = Counter::default();
/// # restored.restore_at(0, &mut &bytes[..]).unwrap();
/// # assert_eq!((restored.sum, restored.commands), (running.sum, running.commands));
/// ```
#[macro_export]
macro_rules! snapshot_with_serde {
    (nonblocking $(, $($formats:tt)*)?) => {
        $crate::snapshot_with_serde!($($($formats)*)?);

        fn may_block(&self) -> bool {
            false
        }
    };
    (json $(,)?) => {
        $crate::snapshot_with_serde!(0 => $crate::Json<Self>);
    };
    (protobuf $(,)?) => {
        $crate::snapshot_with_serde!(0 => $crate::Protobuf<Self>);
    };
    (0 => $first:ty $(, $since:literal => $form:ty)* $(,)?) => {
        type Snapshot = $crate::SerdeForm<Self>;

        $crate::declare_outbox!();
        $crate::snapshot_with_serde!(@queries);

        /// Takes a snapshot in the newest format.
        fn snapshot(&self) -> Self::Snapshot {
            <Self as $crate::StateMachine>::snapshot_at(self, u32::MAX)
        }

        /// Restores a snapshot in the newest format.
        fn restore(&mut self, from: &mut dyn ::std::io::Read) -> ::core::result::Result<(), $crate::Failure> {
            <Self as $crate::StateMachine>::restore_at(self, u32::MAX, from)
        }

        fn snapshot_at(&self, version: u32) -> Self::Snapshot {
            let snapshot = $crate::snapshot_with_serde!(@select snapshot, version, $first $(, $since => $form)*);
            snapshot(::core::clone::Clone::clone(self))
        }

        fn restore_at(
            &mut self,
            version: u32,
            from: &mut dyn ::std::io::Read,
        ) -> ::core::result::Result<(), $crate::Failure> {
            let read = $crate::snapshot_with_serde!(@select read, version, $first $(, $since => $form)*);
            $crate::internal::OldState(&mut *self).free();
            *self = read(from)?;
            Ok(())
        }

        fn proofread(
            version: u32,
            from: &mut dyn ::std::io::Read,
        ) -> ::core::result::Result<(), $crate::Failure> {
            let read = $crate::snapshot_with_serde!(@select read, version, $first $(, $since => $form)*);
            read(from).map(drop)
        }

        fn state_schema(version: u32) -> $crate::TypeSchema {
            let schema = $crate::snapshot_with_serde!(@select format_schema, version, $first $(, $since => $form)*);
            schema()
        }
    };
    (@queries) => {
        const QUERIES: ::core::option::Option<$crate::internal::QuerySchemas> = {
            #[allow(unused_imports)]
            use $crate::internal::WithoutQueries as _;
            <$crate::internal::QueriesOf<Self>>::SCHEMAS
        };
    };
    (@select $function:ident, $version:ident, $first:ty $(, $since:literal => $form:ty)*) => {{
        let functions = [
            <$first as $crate::internal::StateFormat<Self>>::$function
            $(, <$form as $crate::internal::StateFormat<Self>>::$function)*
        ];
        functions[[0 $(, $since)*].into_iter().rposition(|since: u32| since <= $version).unwrap_or(0)]
    }};
    ($($since:literal => $form:ty),+ $(,)?) => {
        $crate::snapshot_with_serde!(0 => Self $(, $since => $form)+);
    };
    () => {
        type Snapshot = $crate::SerdeSnapshot<Self>;

        $crate::declare_outbox!();
        $crate::snapshot_with_serde!(@queries);

        fn snapshot(&self) -> Self::Snapshot {
            $crate::SerdeSnapshot(::core::clone::Clone::clone(self))
        }

        fn restore(&mut self, from: &mut dyn ::std::io::Read) -> ::core::result::Result<(), $crate::Failure> {
            $crate::internal::OldState(&mut *self).free();
            *self = $crate::SerdeSnapshot::<Self>::read_from(from)?;
            Ok(())
        }

        fn proofread(
            _version: u32,
            from: &mut dyn ::std::io::Read,
        ) -> ::core::result::Result<(), $crate::Failure> {
            $crate::SerdeSnapshot::<Self>::read_from(from).map(drop)
        }

        fn state_schema(_version: u32) -> $crate::TypeSchema {
            <Self as $crate::internal::StateFormat<Self>>::format_schema()
        }
    };
}
