//! Checks the synchronisation between threads with loom. `docs/dev/concurrency.md` describes the
//! models.
//!
//! The modules `node`, `transport`, `client`, `coordination` and `etcd` include source files of
//! those crates. The files are compiled against the doubles in `../doubles`. The re-exports below
//! give the files the `crate::` paths that they import.

/// Declares a value for each of loom's threads. Loom's threads would share a thread-local of the
/// standard library.
macro_rules! thread_local {
    ($(#[$attribute:meta])* static $name:ident: $type:ty = const $init:block;) => {
        $(#[$attribute])*
        static $name: std::thread::LocalKey<$type> = {
            loom::thread_local!(static KEY: $type = $init);
            std::thread::LocalKey(&KEY)
        };
    };
}

mod models;
mod runner;
mod stubs;

#[allow(dead_code)]
#[path = "../../../node/src"]
mod node {
    pub(crate) mod handle {
        pub(crate) mod budget;
        pub(crate) mod host_budget;
    }
    pub(crate) mod host {
        pub(crate) mod bundle;
        pub(crate) mod group_transport;
        pub(crate) mod host_state;
        pub(crate) mod link;
        pub(crate) mod mailbox;
        pub(crate) mod outbox;
        pub(crate) mod scheduler;
        pub(crate) mod shared;
        pub(crate) mod task;
        pub(crate) use crate::stubs::storage;
    }
    pub(crate) mod pool;
    pub(crate) mod prefetch;
    pub(crate) mod readiness;
    pub(crate) mod timer;
    pub(crate) mod worker {
        pub(crate) mod block_on;
        pub(crate) use crate::stubs::fallback_runtime;
    }
}

#[allow(dead_code)]
#[path = "../../../transport-tcp/src"]
mod transport {
    pub(crate) mod inbox;
    pub(crate) mod outbox;
}

#[allow(dead_code)]
#[path = "../../../node/client/src/client"]
mod client {
    pub(crate) mod session;
}

#[allow(dead_code)]
#[path = "../../../extensions/coordination/src"]
mod coordination {
    pub(crate) mod command;
    pub(crate) mod condition;
    pub(crate) mod contents;
    pub(crate) mod event;
    pub(crate) mod event_list;
    pub(crate) mod history;
    pub(crate) mod key_range;
    pub(crate) mod key_value;
    pub(crate) mod lease_id;
    pub(crate) mod range_query;
    pub(crate) mod refusal;
    pub(crate) mod revision;
    pub(crate) mod size;
    pub(crate) mod transaction;
    pub(crate) mod watch;
}

#[allow(dead_code)]
#[path = "../../../storage-file/src/scrub/stop.rs"]
mod stop;

#[path = "../../../extensions/etcd/src/member"]
mod etcd {
    pub(crate) mod watch_scheduler;
}

use quorate_mutation as mutation;

use coordination::{
    command, condition, contents, event, event_list, history, key_range, key_value, lease_id,
    range_query, refusal, revision, transaction, watch,
};
use node::{handle, host, pool, prefetch, readiness, timer, worker};
use stubs::{config, frame, hello};

fn main() -> std::process::ExitCode {
    runner::run(&models::ALL.concat())
}
