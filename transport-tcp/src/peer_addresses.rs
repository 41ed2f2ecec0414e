//! [`PeerAddresses`]: the candidate addresses of a peer, the last working address, and the current
//! outage.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use quorate_lock::lock;
use tokio::sync::watch;
use tokio::time::Instant;

/// The candidate addresses of a peer: from the membership in the log, from this node's
/// configuration, and from the last hint, such as by discovery. Any candidate may be the newest;
/// the configured address is, for example, after all machines have moved.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Sources {
    log: Option<Arc<str>>,
    configured: Option<Arc<str>>,
    suggested: Option<Arc<str>>,
}

/// The addresses and the reachability of a peer, shared by its two dialers.
#[derive(Debug)]
pub(crate) struct PeerAddresses {
    sources: watch::Sender<Sources>,
    contact: Mutex<Contact>,
}

/// The outcome of the recent attempts to connect to a peer.
#[derive(Debug, Default)]
struct Contact {
    /// The address at which the peer last responded.
    address: Option<Arc<str>>,
    outage: Option<Outage>,
}

/// A period in which a peer is unreachable.
#[derive(Debug)]
struct Outage {
    since: Instant,
    reason: Arc<str>,
    /// Whether the outage has lasted long enough to be reported to the operator.
    is_reported: bool,
}

impl Sources {
    /// Returns the distinct addresses, starting with the address from the log.
    fn all(&self) -> Vec<Arc<str>> {
        let mut all = Vec::new();
        for address in [&self.log, &self.configured, &self.suggested]
            .into_iter()
            .flatten()
        {
            if !all.contains(address) {
                all.push(Arc::clone(address));
            }
        }
        all
    }
}

impl PeerAddresses {
    /// Creates the addresses of a peer that is known from this node's configuration.
    pub(crate) fn configured(address: &str) -> Self {
        Self::new(Sources {
            log: None,
            configured: Some(address.into()),
            suggested: None,
        })
    }

    /// Creates the addresses of a peer that is known from the log, and possibly from the
    /// configuration too.
    pub(crate) fn from_log(address: &str, configured: Option<&str>) -> Self {
        Self::new(Sources {
            log: Some(address.into()),
            configured: configured.map(Into::into),
            suggested: None,
        })
    }

    fn new(sources: Sources) -> Self {
        Self {
            sources: watch::Sender::new(sources),
            contact: Mutex::default(),
        }
    }

    /// Sets the address from the log. Notifies the dialers, unless that address is already in use.
    pub(crate) fn set(&self, address: &str) {
        let current = self.address();
        self.sources.send_if_modified(|sources| {
            if sources.log.as_deref() == Some(address) {
                return false;
            }
            sources.log = Some(address.into());
            let is_changed = *current != *address;
            if is_changed {
                self.contact().address = None;
            }
            is_changed
        });
    }

    /// Stores a hint for the next attempt to connect. The dialers are not notified, so a wrong hint
    /// closes no connection.
    pub(crate) fn suggest(&self, address: &str) {
        self.sources.send_if_modified(|sources| {
            sources.suggested = Some(address.into());
            false
        });
    }

    /// Returns a receiver that changes whenever the dialers should switch addresses.
    pub(crate) fn watch(&self) -> watch::Receiver<Sources> {
        self.sources.subscribe()
    }

    /// Returns the addresses to dial, starting with the last working address.
    pub(crate) fn candidates(&self, sources: &Sources) -> Vec<Arc<str>> {
        let mut all = sources.all();
        let working_address = self.contact().address.clone();
        all.sort_by_key(|address| Some(address) != working_address.as_ref());
        all
    }

    /// Returns the last working address, or else the first candidate.
    pub(crate) fn address(&self) -> Arc<str> {
        let working_address = self.contact().address.clone();
        working_address
            .or_else(|| self.sources.borrow().all().into_iter().next())
            .unwrap_or_default()
    }

    /// Returns all addresses, formatted for log lines.
    pub(crate) fn all(&self) -> String {
        self.sources.borrow().all().join(" or ")
    }

    /// Records the address at which the peer has responded.
    pub(crate) fn record_working_address(&self, address: &Arc<str>) {
        self.contact().address = Some(Arc::clone(address));
    }

    /// Records that the peer is reachable. Returns the duration of the outage, if the outage was
    /// reported.
    pub(crate) fn end_outage(&self) -> Option<Duration> {
        match self.contact().outage.take() {
            Some(outage) if outage.is_reported => Some(outage.since.elapsed()),
            _ => None,
        }
    }

    /// Records that the peer is unreachable. Returns `true` once per outage, when the outage has
    /// lasted for `report_after`.
    pub(crate) fn record_outage(&self, reason: String, report_after: Duration) -> bool {
        let mut contact = self.contact();
        let new = || Outage {
            since: Instant::now(),
            reason: Arc::default(),
            is_reported: false,
        };
        let outage = contact.outage.get_or_insert_with(new);
        outage.reason = reason.into();
        let should_report = !outage.is_reported && outage.since.elapsed() >= report_after;
        outage.is_reported |= should_report;
        should_report
    }

    /// Returns the reason for the current outage, if the outage was reported.
    pub(crate) fn problem(&self) -> Option<Arc<str>> {
        match &self.contact().outage {
            Some(outage) if outage.is_reported => Some(Arc::clone(&outage.reason)),
            _ => None,
        }
    }

    fn contact(&self) -> MutexGuard<'_, Contact> {
        lock(&self.contact)
    }
}
