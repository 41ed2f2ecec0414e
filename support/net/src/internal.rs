//! Items that only quorate's own crates use. They may change in any release.

pub use crate::accept_loop::{AcceptLoop, ConnectionLimit};
pub use crate::budget::{
    LoadShedder, MemoryShares, RequestBudget, RequestCharge, RequestPermit, ResponseBudget,
    ResponsePermit, SMALL_BYTES_MAX, STALL_TIMEOUT,
};
pub use crate::connection_tasks::{Admission, ConnectionTasks, Evicted};
pub use crate::password_list::{PasswordFile, PasswordFormat, PasswordList};
pub use crate::port_listener::PortListener;
pub use crate::port_task::PortTask;
pub use crate::reload_failures::ReloadFailures;
