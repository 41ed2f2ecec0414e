//! The methods of stable types that only quorate's own crates call.

use bytes::Bytes;
use quorate_consensus_api::{ClusterId, Error, Incompatibility, MessageError, StartError};

use crate::{ClusterVersion, Health, NodeConfig, Upgrade};

/// Defines a trait through which other crates call crate-private methods of a type. The methods
/// then stay out of the type's documentation, and out of a user's scope.
///
/// Generic parameters and `where` clauses stand in square brackets.
#[macro_export]
macro_rules! internal_methods {
    ($(
        trait $name:ident $([$($parameter:ident $(: $bound:path)?),*])? for $type:ty {$(
            fn $method:ident $([$($generics:tt)*])? ($($argument:ident: $of:ty),* $(,)?)
                -> $result:ty $(where [$($clause:tt)*])?;
        )*}
    )*) => {$(
        #[doc = concat!("The internal methods of `", stringify!($type), "`.")]
        #[allow(missing_docs, reason = "each method calls the documented method of its name")]
        #[allow(clippy::return_self_not_must_use, reason = "the macro takes no attributes")]
        pub trait $name $(<$($parameter $(: $bound)?),*>)? {$(
            fn $method $(<$($generics)*>)? ($($argument: $of),*) -> $result
                $(where $($clause)*)?;
        )*}

        impl $(<$($parameter $(: $bound)?),*>)? $name $(<$($parameter),*>)? for $type {$(
            #[inline]
            fn $method $(<$($generics)*>)? ($($argument: $of),*) -> $result
                $(where $($clause)*)?
            {
                Self::$method($($argument),*)
            }
        )*}
    )*};
}

internal_methods! {
    trait ClusterVersionInternals for ClusterVersion {
        fn with_machine(machine: u32) -> Self;
        fn has_keys(self: Self) -> bool;
        fn check(self: Self, agreed: Self, what: &str) -> Result<(), Incompatibility>;
        fn agreement(self: Self, id: ClusterId) -> Bytes;
    }

    trait UpgradeInternals for Upgrade {
        fn allows(self: &Self, machine: u32) -> Option<Result<(), Error>>;
        fn has_agreed_schema(self: &Self) -> bool;
        fn refuses_old_members(self: &Self) -> Option<bool>;
        fn accepts_old_clients(self: &Self) -> bool;
    }

    trait NodeConfigInternals for NodeConfig {
        fn batch_bytes_max(self: &Self) -> usize;
        fn check_with_transport(self: &Self, frame_bytes_max: usize) -> Result<(), StartError>;
    }

    trait HealthInternals for Health {
        fn encode(self: &Self) -> Vec<u8>;
        fn decode(bytes: &[u8]) -> Result<Health, MessageError>;
    }
}
