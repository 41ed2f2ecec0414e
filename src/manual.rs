//! Runs the Rust code of the manual as doctests. The extension crates test their own pages.

macro_rules! pages {
    ($($(#[$when:meta])* $module:ident $name:literal,)*) => {$(
        $(#[$when])*
        #[doc = include_str!(concat!("../docs/", $name, ".md"))]
        mod $module {}
    )*};
}

pages! {
    clients "clients",
    events "events",
    groups "groups",
    metrics "metrics",
    state_machine "state-machine",
    testing_a_service "testing-a-service",
    upgrading "upgrading",
}
