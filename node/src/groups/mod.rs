//! What the groups of a host share: one transport, and the pulses that stand in for the heartbeats of those that rest.
//!
//! ```text
//!  driver of group 7 ── Post ──► Outbox ──► bundles ──► the host's task ──► Transport
//!  driver of group 8 ◄─ Post ─── Mailbox ◄──────────────     │
//!                    ◄─ Tenancy ◄── Link: which groups rest, and whether the peer's pulses vouch for them
//! ```
//!
//! `docs/groups.md` explains rest, and `docs/wire-format.md` has the bytes.

pub(crate) mod bundle;
pub(crate) mod exchange;
pub(crate) mod link;
pub(crate) mod mailbox;
pub(crate) mod outbox;
pub(crate) mod post;
pub(crate) mod tenancy;
