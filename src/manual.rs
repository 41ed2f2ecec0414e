//! Runs the Rust code of the manual as doctests. The extension crates test their own pages.

macro_rules! pages {
    ($($(#[$when:meta])* $module:ident $name:literal,)*) => {$(
        $(#[$when])*
        #[doc = include_str!(concat!("../docs/", $name, ".md"))]
        mod $module {}
    )*};
}

pages! {
    backup "backup",
    #[cfg(feature = "tls")] clients "clients",
    configuration "configuration",
    custom_parts "custom-parts",
    deployment "deployment",
    discovery "discovery",
    #[cfg(feature = "paxos")] engines "engines",
    events "events",
    getting_started "getting-started",
    groups "groups",
    membership "membership",
    metrics "metrics",
    monitoring "monitoring",
    requests "requests",
    security "security",
    #[cfg(feature = "json")] state_machine "state-machine",
    upgrading "upgrading",
}
