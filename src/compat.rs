//! What had another name in 0.1.0.

/// The former name of [`AdminRequest`](crate::AdminRequest).
#[deprecated(note = "it is called `AdminRequest`")]
pub type Errand = crate::AdminRequest;

/// The former name of [`UnsafeRecovery`](crate::UnsafeRecovery).
#[deprecated(note = "it is called `UnsafeRecovery`")]
pub type Survivor<E, L> = crate::UnsafeRecovery<E, L>;

/// The former name of [`AutoEngine`](crate::AutoEngine).
#[cfg(feature = "__engine")]
#[deprecated(note = "it is called `AutoEngine`")]
pub type Unnamed = crate::AutoEngine;

/// The former name of [`ClientListenerConfig`](crate::ClientListenerConfig).
#[cfg(feature = "client")]
#[deprecated(note = "it is called `ClientListenerConfig`")]
pub type ClientPortConfig = crate::ClientListenerConfig;

#[cfg(feature = "client")]
pub use client::ClientPort;
#[cfg(feature = "file")]
pub use storage_file::Confirmed;
