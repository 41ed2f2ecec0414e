//! The manual. Its pages are the files in the directory `docs` of the repository.
//! `cargo xtask ci book` builds them as a searchable book, which also has the diagrams and the
//! pages for maintainers.
//!
//! | part | pages |
//! |---|---|
//! | Tutorial | [Getting started](getting_started), [Concepts](concepts) |
//! | Guides: a service | [Writing a state machine](state_machine), [A state on disk](disk_state), [Writes, reads and errors](requests), [Clients](clients), [Timers, events and changes](events), [Testing a service](testing_a_service), [Sharing the service's port](own_port), [Engines](engines) |
//! | Guides: many logs | [Groups](groups), [Partitions](partitions), [Transactions](transactions) |
//! | Guides: extending | [Coordination](coordination), [Custom storage](custom_storage), [Custom transport](custom_transport), [Custom engine](custom_engine) |
//! | Operations | [Deployment](deployment), [Membership](membership), [Discovery](discovery), [Health](health), [Monitoring](monitoring), [Troubleshooting](faq), [Rotation](rotation), [Upgrading](upgrading), [Backup and recovery](recovery), [Continuous archive](archive), [Replay](replay), [Scrub and repair](scrub), [Tuning](tuning), [quorate-etcd](etcd) |
//! | Reference | [Guarantees](guarantees), [Configuration](configuration), [The commands of a service](commands), [Storage errors](storage_errors), [Performance](performance), [Comparison](comparison), [Log format](log_format), [Wire format](wire_format) |

/// Declares a module for each page, and appends the script that adapts the page's links to rustdoc.
macro_rules! pages {
    ($($(#[$when:meta])* $module:ident $name:literal,)*) => {
        pages! {
            concat!("<script>", include_str!("guide.js"), "linkPagesToModules([", $("'", $name, "',",)* "]);</script>");
            $($(#[$when])* $module $name,)*
        }
    };
    ($script:expr; $($(#[$when:meta])* $module:ident $name:literal,)*) => {$(
        $(#[$when])*
        // Only rustdoc reads the page. Otherwise each edit of the manual would rebuild this crate
        // and all tests.
        #[cfg_attr(any(doc, doctest), doc = include_str!(concat!("../docs/", $name, ".md")))]
        #[doc = ""]
        #[doc = $script]
        pub mod $module {}
    )*};
}

pages! {
    getting_started "getting-started",
    concepts "concepts",
    // The examples of these three pages need a feature that is not a default.
    #[cfg(any(not(doctest), feature = "json"))] state_machine "state-machine",
    #[cfg(any(not(doctest), feature = "tls"))] clients "clients",
    #[cfg(any(not(doctest), feature = "paxos"))] engines "engines",
    disk_state "disk-state",
    requests "requests",
    events "events",
    testing_a_service "testing-a-service",
    own_port "own-port",
    groups "groups",
    // The extension crates test the examples of these three pages, so that this crate's doctests
    // need not build those crates.
    #[cfg(not(doctest))] partitions "partitions",
    #[cfg(not(doctest))] transactions "transactions",
    #[cfg(not(doctest))] coordination "coordination",
    custom_storage "custom-storage",
    custom_transport "custom-transport",
    custom_engine "custom-engine",
    deployment "deployment",
    membership "membership",
    discovery "discovery",
    health "health",
    monitoring "monitoring",
    faq "faq",
    rotation "rotation",
    upgrading "upgrading",
    recovery "recovery",
    archive "archive",
    replay "replay",
    scrub "scrub",
    tuning "tuning",
    etcd "etcd",
    guarantees "guarantees",
    configuration "configuration",
    commands "commands",
    storage_errors "storage-errors",
    performance "performance",
    comparison "comparison",
    log_format "log-format",
    wire_format "wire-format",
}
