//! [`Waiting`]: the listeners of a machine that waits for discovery, or reads its log.

use std::sync::{Arc, OnceLock};

use quorate::client::{ClientAccess, WaitingListener};
use quorate_discovery::Discovery;
use quorate_program::Explanation;
use quorate_status_page::{StatusPage, StatusPageConfig};

use crate::credentials::Credentials;
use crate::member::options::MemberOptions;
use crate::member::page::open_error;

/// The status pages and the client port of a machine that has no node yet. They say what the
/// machine waits for.
#[derive(Default)]
pub(crate) struct Waiting {
    /// Set once gossip runs.
    discovery: Arc<OnceLock<Discovery>>,
    /// The pages, with the addresses that the flags gave them.
    pages: Vec<(String, StatusPage)>,
    clients: Option<WaitingListener>,
}

impl Waiting {
    /// Opens the configured status pages. An error states the cause and the remedy.
    pub(crate) async fn open_pages(
        options: &MemberOptions,
        page: StatusPageConfig,
        credentials: &Credentials,
    ) -> Result<Self, Explanation> {
        let mut waiting = Self::default();
        let discovery = waiting.discovery.clone();
        let gossip = move || discovery.get().cloned();
        let listeners = options
            .page
            .listeners(page, credentials.client_tls(), gossip);
        for (address, config) in listeners {
            let page = waiting.open_page(options, &address, config).await?;
            waiting.pages.push((address, page));
        }
        Ok(waiting)
    }

    /// Opens a page at `address` that says what the machine waits for.
    pub(crate) async fn open_page(
        &self,
        options: &MemberOptions,
        address: &str,
        config: StatusPageConfig,
    ) -> Result<StatusPage, Explanation> {
        let page = config.open_waiting(address, &options.common.cluster, self.reason(options));
        page.await.map_err(|error| open_error(address, &error))
    }

    /// Opens the client port, if it is configured, to tell operators what the machine waits for.
    pub(crate) async fn open_client_port(
        &mut self,
        options: &MemberOptions,
        access: ClientAccess,
    ) -> Result<(), Explanation> {
        if let Some(address) = &options.client_listen {
            let cluster = &options.common.cluster;
            let reason = self.reason(options);
            let listener = quorate_net::listen(address).await;
            let clients = listener
                .and_then(|listener| WaitingListener::serve(listener, cluster, access, reason));
            self.clients = Some(clients.map_err(|error| {
                Explanation::new(format!("cannot listen on {address}: {error}"))
                    .with_remedy("see --client-listen")
            })?);
        }
        Ok(())
    }

    /// Makes the listeners report the state of `discovery`.
    pub(crate) fn show(&self, discovery: Discovery) {
        self.discovery.get_or_init(|| discovery);
    }

    /// Returns the page that was opened at `address`, for the node to take over.
    pub(crate) fn take_page(&mut self, address: &str) -> Option<StatusPage> {
        let mut found = self.pages.extract_if(.., |(opened, _)| opened == address);
        found.next().map(|(_, page)| page)
    }

    /// Closes the client port, and returns once it is free.
    pub(crate) async fn close_client_port(&mut self) {
        if let Some(clients) = self.clients.take() {
            clients.close().await;
        }
    }

    /// Returns the function whose sentence says what the machine waits for.
    fn reason(&self, options: &MemberOptions) -> impl Fn() -> String + Clone + Send + Sync + use<> {
        let discovery = self.discovery.clone();
        let uses_discovery = options.uses_discovery();
        move || {
            match discovery.get().map(Discovery::waiting_for) {
            None if uses_discovery => "This machine waits for DNS: it needs the seeds' addresses to determine its own address."
                .to_owned(),
            Some(Some(reason)) => format!("This machine waits to join its cluster: {reason}."),
            _ => "This machine starts its node, and reads its log.".to_owned(),
        }
        }
    }
}
