//! TLS for all ports of a node, and for its clients.

mod accept;
mod audit;
mod config;
mod failure;
mod peer_chain;
pub mod pem;
mod reloadable;
mod x509;

pub use accept::{AcceptError, AcceptPolicy};
pub use audit::{CertificateAudit, CertificateUsage, is_current};
pub use config::{Authorities, Certificate, Source, authorities, caller, callers};
pub(crate) use failure::explain;
pub use failure::{
    explain_authority_as_end_entity, peer_lacks_tls, remedy_for_alert, remedy_for_certificate,
};
pub use peer_chain::PeerChain;
pub use reloadable::{Reloadable, Sources};
pub use x509::common_name;
pub(crate) use x509::is_or_has_signed;
