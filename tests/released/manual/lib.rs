//! Runs the Rust blocks of the last release's manual as doctests. `freeze` writes this file.

#![cfg(doctest)]

#[doc = include_str!("readme.md")]
mod readme {}

#[doc = include_str!("backup.md")]
mod backup {}

#[doc = include_str!("clients.md")]
mod clients {}

#[doc = include_str!("configuration.md")]
mod configuration {}

#[doc = include_str!("coordination.md")]
mod coordination {}

#[doc = include_str!("custom-parts.md")]
mod custom_parts {}

#[doc = include_str!("deployment.md")]
mod deployment {}

#[doc = include_str!("discovery.md")]
mod discovery {}

#[doc = include_str!("disk-state.md")]
mod disk_state {}

#[doc = include_str!("engines.md")]
mod engines {}

#[doc = include_str!("events.md")]
mod events {}

#[doc = include_str!("getting-started.md")]
mod getting_started {}

#[doc = include_str!("groups.md")]
mod groups {}

#[doc = include_str!("membership.md")]
mod membership {}

#[doc = include_str!("metrics.md")]
mod metrics {}

#[doc = include_str!("monitoring.md")]
mod monitoring {}

#[doc = include_str!("operating.md")]
mod operating {}

#[doc = include_str!("partitions-operations.md")]
mod partitions_operations {}

#[doc = include_str!("partitions.md")]
mod partitions {}

#[doc = include_str!("requests.md")]
mod requests {}

#[doc = include_str!("security.md")]
mod security {}

#[doc = include_str!("service.md")]
mod service {}

#[doc = include_str!("state-machine.md")]
mod state_machine {}

#[doc = include_str!("testing-a-service.md")]
mod testing_a_service {}

#[doc = include_str!("transactions.md")]
mod transactions {}

#[doc = include_str!("upgrading.md")]
mod upgrading {}
