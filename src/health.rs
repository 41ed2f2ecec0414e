//! The health model: the result of [`Node::health`](crate::runtime::Node::health), and the findings
//! that parts and services add to it.

#[doc(inline)]
pub use quorate_consensus_api::health::{
    CertificateValidity, Condition, DirectoryUsage, DiskUsage, Findings, ProblemKind, Severity,
};
#[doc(inline)]
pub use quorate_node::{
    Contact, Health, HealthCheckGuard, HealthGauge, Link, MemberHealth, MemberReport, Problem,
};
