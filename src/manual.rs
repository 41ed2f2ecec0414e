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
    clients "clients",
    configuration "configuration",
    deployment "deployment",
    discovery "discovery",
    events "events",
    groups "groups",
    membership "membership",
    metrics "metrics",
    monitoring "monitoring",
    security "security",
    state_machine "state-machine",
    testing_a_service "testing-a-service",
    upgrading "upgrading",
}
