//! Items that only the crates of quorate use. They may change in any release.

pub use crate::accept_loop::{AcceptLoop, ConnectionLimit};
pub use crate::connection_tasks::{Admission, ConnectionTasks, Evicted};
pub use crate::password_list::{PasswordFile, PasswordFormat, PasswordList};
pub use crate::port_listener::PortListener;
