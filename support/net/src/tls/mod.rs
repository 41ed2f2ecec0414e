//! TLS for all ports of a node, and for its clients.

mod audit;
mod config;
mod failure;
pub mod pem;
mod x509;

pub use audit::{CertificateAudit, CertificateUsage};
pub use config::{Certificate, Source, authorities, caller, callers, read};
pub(crate) use failure::explain;
pub use failure::{peer_lacks_tls, remedy_for_alert, remedy_for_certificate};
pub use x509::common_name;
