//! The former names of renamed items, kept so that programs written against earlier releases still
//! compile.

#[doc(hidden)]
#[deprecated(note = "use `RaftConfig`")]
pub type Options = crate::RaftConfig;
