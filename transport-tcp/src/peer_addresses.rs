//! [`PeerAddresses`]: the possible addresses of a peer, the last good one, and why the peer is unreachable.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// The possible addresses of a peer. Any of them may be the newest: the one in the members' log; the one that this node was configured with
/// at its start, for example after all machines have moved; and the last hint, such as of discovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Sources {
    log: Option<Arc<str>>,
    configured: Option<Arc<str>>,
    suggested: Option<Arc<str>>,
}

#[derive(Debug)]
pub(crate) struct PeerAddresses {
    sources: watch::Sender<Sources>,
    contact: Mutex<Contact>,
}

#[derive(Debug, Default)]
struct Contact {
    /// The address at which the peer answered last.
    address: Option<Arc<str>>,
    outage: Option<Outage>,
}

#[derive(Debug)]
struct Outage {
    since: Instant,
    reason: Arc<str>,
    is_reported: bool,
}

impl Sources {
    /// Each address once, the one from the log first.
    fn all(&self) -> Vec<Arc<str>> {
        let mut all = Vec::new();
        for address in [&self.log, &self.configured, &self.suggested].into_iter().flatten() {
            if !all.contains(address) {
                all.push(Arc::clone(address));
            }
        }
        all
    }
}

impl PeerAddresses {
    /// Of a peer whose address was configured at this node's start.
    pub(crate) fn configured(address: &str) -> Self {
        Self::new(Sources { log: None, configured: Some(address.into()), suggested: None })
    }

    /// Of a peer whose address came from the log, and may have been configured too.
    pub(crate) fn from_log(address: &str, configured: Option<&str>) -> Self {
        Self::new(Sources {
            log: Some(address.into()),
            configured: configured.map(Into::into),
            suggested: None,
        })
    }

    fn new(sources: Sources) -> Self {
        Self { sources: watch::Sender::new(sources), contact: Mutex::default() }
    }

    /// Takes the address from the log. The dialers are notified, unless the peer answered there last.
    pub(crate) fn set(&self, address: &str) {
        let current = self.address();
        self.sources.send_if_modified(|sources| {
            if sources.log.as_deref() == Some(address) {
                return false;
            }
            sources.log = Some(address.into());
            let moves = *current != *address;
            if moves {
                self.contact().address = None;
            }
            moves
        });
    }

    /// Takes a hint. The dialers are not notified, so a wrong one ends no connection; they use it at their next attempt.
    pub(crate) fn suggest(&self, address: &str) {
        self.sources.send_if_modified(|sources| {
            sources.suggested = Some(address.into());
            false
        });
    }

    /// Changes whenever the dialers should try other addresses.
    pub(crate) fn watch(&self) -> watch::Receiver<Sources> {
        self.sources.subscribe()
    }

    /// The addresses to dial, beginning with the one that answered last.
    pub(crate) fn candidates(&self, sources: &Sources) -> Vec<Arc<str>> {
        let mut all = sources.all();
        let answered = self.contact().address.clone();
        all.sort_by_key(|address| Some(address) != answered.as_ref());
        all
    }

    pub(crate) fn address(&self) -> Arc<str> {
        let answered = self.contact().address.clone();
        answered.or_else(|| self.sources.borrow().all().into_iter().next()).unwrap_or_default()
    }

    /// All addresses, for log lines.
    pub(crate) fn all(&self) -> String {
        self.sources.borrow().all().join(" or ")
    }

    /// The peer has answered at this address.
    pub(crate) fn answered_at(&self, address: &Arc<str>) {
        self.contact().address = Some(Arc::clone(address));
    }

    /// The peer is reachable. Returns how long it was not, if that was reported.
    pub(crate) fn end_outage(&self) -> Option<Duration> {
        self.contact().outage.take().filter(|outage| outage.is_reported).map(|outage| outage.since.elapsed())
    }

    /// The peer is unreachable. Returns whether that has lasted for `patience` and was not reported yet.
    pub(crate) fn note_outage(&self, reason: String, patience: Duration) -> bool {
        let mut contact = self.contact();
        let new = || Outage { since: Instant::now(), reason: Arc::default(), is_reported: false };
        let outage = contact.outage.get_or_insert_with(new);
        outage.reason = reason.into();
        let is_news = !outage.is_reported && outage.since.elapsed() >= patience;
        outage.is_reported |= is_news;
        is_news
    }

    /// Why the peer is unreachable, if that was reported.
    pub(crate) fn problem(&self) -> Option<Arc<str>> {
        self.contact()
            .outage
            .as_ref()
            .filter(|outage| outage.is_reported)
            .map(|outage| Arc::clone(&outage.reason))
    }

    fn contact(&self) -> MutexGuard<'_, Contact> {
        // A panic cannot leave the state half-changed, so poisoning is ignored.
        self.contact.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
