//! Programs to start from. `cargo run --example NAME` runs one.
//!
//! | name | shows |
//! |---|---|
//! | `counter` | three nodes in one process |
//! | `counter_tcp` | the same over TCP, with logs in files, through a restart |
//! | `tenants` | a group for each tenant, on three hosts with one folder and one port for clients each |
//! | `registers` | a value per key, agreed on without a log |
//! | `leader_job` | a job that only the leader runs, with a number that fences off a deposed one |
//! | `custom_storage` | a log storage of your own, and the suite that proves it |
//! | `custom_transport` | a transport of your own, over Unix sockets, and its suite |
//! | `simulate` | a search for faults in simulated clusters |
//! | `incident` | what happened in a cluster, drawn from the log lines of its nodes |
//! | `kv` | a served key-value store that speaks the Redis protocol |
//!
//! Two are packages of their own, for what they need besides: `cargo run -p http-service` is a service with an HTTP interface,
//! `cargo run -p disk-state` one whose state is in a database on disk.
//! Those of locks, elections and leases are in `extensions/coordination/examples`.
