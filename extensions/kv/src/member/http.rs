//! A member's status page: for people in a browser, and for monitoring systems.

use std::collections::BTreeMap;
use std::sync::Arc;

use clap::{ArgGroup, Args};
use quorate::{Node, NodeId};
use quorate_discovery::Discovery;
use status_page::{MetricsText, PagePassword, PageTls, StatusPage, StatusPageConfig};
use tokio::sync::Mutex;

use crate::credentials::ListenerTls;
use crate::handshake::in_turn;
use crate::passwords::Passwords;
use crate::store::Store;

/// Where a member shows its status.
#[derive(Clone, Default, Debug, Args)]
#[command(group = ArgGroup::new("status_page").args(["address", "https"]).multiple(true))]
pub struct Http {
    /// Where browsers find a status page, and others /health, /ready, /metrics and /status.json, such as 127.0.0.1:8080. If
    /// clients need a password, so do its readers; without one, /health and /ready answer, and tell no causes. Without it, nowhere.
    #[arg(long = "http", value_name = "ADDR", value_parser = crate::units::listening)]
    pub address: Option<String>,
    /// Where they find it with TLS, such as 0.0.0.0:8443. --http stays without.
    #[arg(long, value_name = "ADDR", value_parser = crate::units::listening, requires = "client_tls_cert")]
    pub https: Option<String>,
    /// The names by which browsers and others may call the status page, besides IP addresses and localhost.
    #[arg(long = "http-host", value_name = "NAMES", value_delimiter = ',', requires = "status_page")]
    pub hosts: Vec<String>,
    /// The status pages of the other members.
    #[arg(skip)]
    pub pages: BTreeMap<NodeId, String>,
    /// What gossip says of the machines is among the metrics.
    #[arg(skip)]
    pub discovery: Option<Discovery>,
}

impl Http {
    /// Opens the pages that there are to be. They are closed when what this returns is dropped. `client` is where the member serves clients,
    /// whose `passwords` and certificate are those of the pages, too.
    ///
    /// # Errors
    /// A sentence that says why one cannot be opened, and what to do.
    pub async fn open(
        self,
        client: &str,
        node: Node<Store>,
        passwords: Passwords,
        tls: Option<ListenerTls>,
    ) -> Result<Vec<StatusPage>, String> {
        // An operator on this machine calls this machine.
        let endpoint = client.replace("0.0.0.0:", "127.0.0.1:");
        let is_asked_for = passwords.are_asked_for();
        let password = PagePassword::verified_by(move |given| passwords.is_known(given));
        let config = StatusPageConfig::default()
            .hosts(self.hosts)
            .password(is_asked_for.then_some(password))
            .pages(self.pages)
            .metrics(self.discovery.map(|discovery| MetricsText::new(move || discovery.metrics_text())))
            .admin_command(Some(format!("kv admin --endpoint {endpoint}")));
        let mut pages = Vec::new();
        for (address, tls) in [(self.address, None), (self.https, tls.map(page_tls))] {
            let Some(address) = address else { continue };
            let opened = config.clone().tls(tls).open(&address, node.clone()).await;
            pages.push(opened.map_err(|error| {
                format!("cannot show a status page on {address}: {error}; see --http and --https")
            })?);
        }
        Ok(pages)
    }
}

#[cfg_attr(
    not(feature = "tls"),
    allow(
        unused_variables,
        unused_assignments,
        reason = "without TLS there is no such value, so nothing here runs"
    )
)]
fn page_tls(tls: ListenerTls) -> PageTls {
    let turns = Arc::<Mutex<()>>::default();
    PageTls::new(move |stream| {
        let (tls, turns) = (tls.clone(), turns.clone());
        async move { in_turn(&turns, tls.accept_http(stream)).await }
    })
}
