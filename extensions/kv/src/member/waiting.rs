//! [`Waiting`]: the listeners of a machine that waits for discovery.
//!
//! *Discovery* finds the other machines by gossip, and assigns this machine its node ID.

use std::sync::{Arc, OnceLock};

use program::Explanation;
use quorate::client::WaitingListener;
use quorate_discovery::Discovery;
use status_page::{MetricsText, StatusPage};
use tokio::net::TcpListener;

use crate::credentials::LoadedCredentials;
use crate::member::ClientAuthentication;
use crate::member::http::Http;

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
        cluster: &str,
        http: &Http,
        client_listen: Option<&str>,
        credentials: &LoadedCredentials,
        clients: &ClientAuthentication,
    ) -> Result<Self, Explanation> {
        let mut waiting = Self::default();
        let discovery = waiting.discovery.clone();
        let reason = move || {
            match discovery.get().map(Discovery::waiting_for) {
            None => "This machine waits for DNS: it needs the seeds' addresses to determine its own address."
                .to_owned(),
            Some(Some(reason)) => format!("This machine waits to join its cluster: {reason}."),
            Some(None) => "This machine starts its node, and reads its log.".to_owned(),
        }
        };
        let discovery = waiting.discovery.clone();
        let metrics = MetricsText::new(move || {
            discovery
                .get()
                .map(Discovery::metrics_text)
                .unwrap_or_default()
        });
        for (address, config) in
            http.listeners(clients.passwords.clone(), credentials.client_tls.clone())
        {
            let page = config
                .metrics(Some(metrics.clone()))
                .open_waiting(&address, cluster, reason.clone())
                .await;
            waiting
                .pages
                .push(page.map_err(|error| Http::open_error(&address, &error))?);
        }
        if let Some(address) = client_listen {
            let access = clients.access.clone();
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
