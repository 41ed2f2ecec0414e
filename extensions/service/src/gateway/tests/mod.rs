//! Tests of the gateway, with clusters in this process and clients on the loopback interface.

mod access;
mod changes;
mod decoding;
mod errors;
mod fixture;
mod keys;
mod limits;
mod outbox;
mod own_routes;
mod parser;
mod programs;
mod requests;
