//! Tests of single components of a node, and of the programs that use quorate.

#![allow(clippy::unwrap_used, reason = "a test that cannot continue panics")]

#[cfg(all(feature = "tcp", feature = "file"))]
mod conformance;
#[cfg(feature = "__engine")]
mod outside;
#[cfg(feature = "__engine")]
mod replica;
#[cfg(feature = "__engine")]
mod transcripts;
