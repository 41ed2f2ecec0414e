//! Outbound connections, and the resolution of host names.

mod dialer;
mod resolver;

pub use dialer::{Dialer, SharedDialer, TcpDialer};
pub use resolver::{Resolver, SystemResolver};
