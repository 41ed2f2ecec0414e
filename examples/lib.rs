//! Programs to start from. `cargo run --example NAME` runs an example.
//!
//! | name | shows |
//! |---|---|
//! | `counter` | three nodes in a single process |
//! | `counter_service` | the counter as a server, for the tutorials; needs `--features service` |
//! | `counter_tcp` | a counter over TCP, with logs in files, through a restart |
//! | `key_value` | a complete service: nodes in separate processes, and an exactly-once client |
//! | `tenants` | a group for each tenant, on three hosts that each have one directory and one port for clients |
//! | `registers` | consensus on a value per key, without a log |
//! | `leader_job` | a job that only the leader runs, with a fencing token |
//! | `custom_storage` | a custom log storage, and its conformance suite |
//! | `custom_transport` | a custom transport over Unix sockets, and its conformance suite |
//! | `custom_engine` | a custom engine for a cluster of one node |
//! | `simulate` | a search for bugs in simulated clusters |
//!
//! Because of additional dependencies, some examples are separate packages.
//! `cargo run -p reminders` is a complete service on `quorate-service`, with a database, a timer
//! and an outbox. `cargo run -p http-service` has its own HTTP routes, `cargo run -p grpc-service`
//! has its own gRPC server, `cargo run -p disk-state` keeps its state in a database on disk, and
//! `cargo run -p bank` runs transactions across partitions, in a single process or as hosts and
//! remote clients. `cargo run -p disk-partitions` keeps its partitions on disk. The package `carts`
//! runs one service as a single group and as partitions.
//! `cargo run -p own-port` carries members and clients over the port of its HTTP server.
//! `cargo run -p replicated-sqlite` replicates SQLite. The examples of locks, elections and leases
//! are in `extensions/coordination/examples`.

// Only an example uses it, but a dev-dependency cannot be optional.
#[cfg(feature = "service")]
use quorate_service as _;
