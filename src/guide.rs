//! The manual. Its pages are also files, in the directory `docs` of the repository.
//!
//! | guide | |
//! |---|---|
//! | [Getting started](getting_started) | from `cargo new` to three nodes with TCP, files and a client |
//! | [Concepts](concepts) | the terms, and what they are called in the API |
//! | [Writing a state machine](state_machine) | what `apply` must never do, encodings, and a large state |
//! | [A state on disk](disk_state) | replicating SQLite or another embedded database |
//! | [Timers, events and changes](events) | timers, the outbox, change streams, and the members with their labels |
//! | [Testing a service](testing_a_service) | your state machine or database on a simulated cluster with crashes |
//! | [Writes, reads and errors](requests) | which read level to choose; whether a failed request happened, and may be retried |
//! | [Clients](clients) | exactly-once clients in other processes, their limits, and how to secure their port |
//! | [The service's own port](own_port) | members and clients on your HTTP server's port, a Unix socket or any other stream |
//! | [Groups](groups) | thousands of logs in one process, with one directory and one port |
//! | [Partitions](partitions), [Transactions](transactions) | one state over many groups, and commits that span them |
//! | [Coordination](coordination) | locks, elections, leases, watches and settings for the instances of a service |
//! | [Engines](engines) | Raft, Multi-Paxos or leaderless Paxos, and how to switch |
//! | [In place of etcd](etcd) | a server that etcd's clients work with |
//! | [Comparison](comparison) | when openraft, raft-rs or etcd is the better choice |
//!
//! | operations | |
//! |---|---|
//! | [Deployment](deployment) | what must be right before production |
//! | [Rotation](rotation) | replacing secrets, passwords and certificates without downtime |
//! | [Configuration](configuration) | every option: its default, its range, and when to change it |
//! | [An operator's day](operating) | first start, a new machine, a dead one, backup, upgrade, restore |
//! | [Membership](membership) | adding, replacing, moving and removing nodes |
//! | [Discovery](discovery) | machines that find each other, and replace dead members |
//! | [Monitoring](monitoring) | metrics, alerts, the dashboard, and log lines |
//! | [Recovery](recovery) | damaged and lost disks, a lost majority, backups |
//! | [Scrub and repair](scrub) | how a node finds and replaces damaged files |
//! | [Storage errors](storage_errors) | what each message of the log means |
//! | [Upgrading](upgrading) | new versions of your service and of quorate |
//! | [Questions and answers](faq) | no leader, many elections, slow writes |
//!
//! | extending and reference | |
//! |---|---|
//! | [Custom storage](custom_storage), [custom transport](custom_transport), [custom engine](custom_engine) | what each must guarantee, and the test that proves it |
//! | [Log format](log_format), [wire format](wire_format) | every byte on disk and between processes |
//! | [Performance](performance), [Tuning](tuning) | how fast it is, what limits it, and what makes it faster |

/// Declares a module for each page. In the files, the links between pages lead to files. Here they lead to modules, because Markdown uses
/// the first definition of a link, and these come before the page.
macro_rules! pages {
    ($($(#[$when:meta])* $module:ident $name:literal,)*) => {
        pages! {
            concat!($("[", $name, "]: crate::guide::", stringify!($module), "\n"),*);
            $($(#[$when])* $module $name,)*
        }
    };
    ($links:expr; $($(#[$when:meta])* $module:ident $name:literal,)*) => {$(
        $(#[$when])*
        #[doc = $links]
        // Only rustdoc reads the page. Otherwise each edit of the manual would rebuild this crate and all tests.
        #[cfg_attr(any(doc, doctest), doc = include_str!(concat!("../docs/", $name, ".md")))]
        pub mod $module {}
    )*};
}

pages! {
    getting_started "getting-started",
    concepts "concepts",
    state_machine "state-machine",
    disk_state "disk-state",
    events "events",
    testing_a_service "testing-a-service",
    requests "requests",
    clients "clients",
    own_port "own-port",
    groups "groups",
    // The extension crates test the examples of these 3 pages, so that this crate's doctests need not build those crates.
    #[cfg(not(doctest))] partitions "partitions",
    #[cfg(not(doctest))] transactions "transactions",
    #[cfg(not(doctest))] coordination "coordination",
    engines "engines",
    etcd "etcd",
    comparison "comparison",
    deployment "deployment",
    rotation "rotation",
    discovery "discovery",
    configuration "configuration",
    operating "operating",
    membership "membership",
    health "health",
    monitoring "monitoring",
    recovery "recovery",
    scrub "scrub",
    storage_errors "storage-errors",
    upgrading "upgrading",
    faq "faq",
    custom_storage "custom-storage",
    custom_transport "custom-transport",
    custom_engine "custom-engine",
    log_format "log-format",
    wire_format "wire-format",
    performance "performance",
    tuning "tuning",
}
