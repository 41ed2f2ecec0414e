//! [`Waiting`]: the listeners of a machine that waits until discovery has assigned its node ID.

use std::sync::{Arc, OnceLock};

use quorate::client::{ClientAccess, WaitingListener};
use quorate_discovery::Discovery;
use quorate_program::Explanation;
use quorate_status_page::{StatusPage, StatusPageConfig};
use tokio::net::TcpListener;

use crate::credentials::Credentials;
use crate::member::options::MemberOptions;
use crate::member::page::open_error;

/// The status pages and the client port of a machine that has no node yet. They say what the
/// machine waits for.
#[derive(Default)]
pub(crate) struct Waiting {
    /// Set once gossip runs.
    discovery: Arc<OnceLock<Discovery>>,
    pages: Vec<StatusPage>,
    clients: Option<WaitingListener>,
}

impl Waiting {
    /// Opens the configured listeners. An error states the cause and the remedy.
    pub(crate) async fn open(
        options: &MemberOptions,
        page: StatusPageConfig,
        credentials: &Credentials,
        access: ClientAccess,
    ) -> Result<Self, Explanation> {
        let mut waiting = Self::default();
        let cluster = &options.common.cluster;
        let discovery = waiting.discovery.clone();
        let reason = move || reason(discovery.get());
        let discovery = waiting.discovery.clone();
        let gossip = move || discovery.get().cloned();
        let listeners = options
            .page
            .listeners(page, credentials.client_tls(), gossip);
        for (address, config) in listeners {
            let page = config.open_waiting(&address, cluster, reason.clone()).await;
            let page = page.map_err(|error| open_error(&address, &error))?;
            waiting.pages.push(page);
        }
        if let Some(address) = &options.client_listen {
            let listener = TcpListener::bind(address).await;
            let clients = listener
                .and_then(|listener| WaitingListener::serve(listener, cluster, access, reason));
            waiting.clients = Some(clients.map_err(|error| {
                Explanation::new(format!("cannot listen on {address}: {error}"))
                    .with_remedy("see --client-listen")
            })?);
        }
        Ok(waiting)
    }

    /// Makes the listeners report the state of `discovery`.
    pub(crate) fn show(&self, discovery: Discovery) {
        self.discovery.get_or_init(|| discovery);
    }

    /// Closes the listeners, and returns once their ports are free.
    pub(crate) async fn close(self) {
        for page in self.pages {
            page.close().await;
        }
        if let Some(clients) = self.clients {
            clients.close().await;
        }
    }
}

/// Returns the sentence that says what the machine waits for.
fn reason(discovery: Option<&Discovery>) -> String {
    match discovery.map(Discovery::waiting_for) {
        None => "This machine waits for DNS: it needs the seeds' addresses to determine its own address."
            .to_owned(),
        Some(Some(reason)) => format!("This machine waits to join its cluster: {reason}."),
        Some(None) => "This machine starts its node, and reads its log.".to_owned(),
    }
}
