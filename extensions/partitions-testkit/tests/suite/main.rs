//! Tests of the conformance suites and of the simulation: correct states pass, and each seeded bug
//! is found.

mod conformance;
mod database;
mod on_redb;
mod service;
mod shop;
