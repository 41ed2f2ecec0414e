//! The status page of a member, for browsers and monitoring systems.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use clap::{ArgGroup, Args};
use program::Explanation;
use quorate::{Node, NodeId};
use quorate_discovery::Discovery;
use status_page::{MetricsText, PagePassword, PageTls, StatusPage, StatusPageConfig};
use tokio::sync::Mutex;

use crate::credentials::ListenerTls;
use crate::server::handshake::throttled;
use crate::server::passwords::Passwords;
use crate::state::store::Store;

/// The options of the status page.
#[derive(Clone, Default, Debug, Args)]
#[command(group = ArgGroup::new("status_page").args(["address", "https"]).multiple(true))]
pub(crate) struct Http {
    /// The address of the status page and of /health, /ready, /metrics and /status.json, such as
    /// 127.0.0.1:8080. Off by default. If clients need a password, so do readers of the page;
    /// /health and /ready then respond without a password, but omit causes.
    #[arg(long = "http", value_name = "ADDR", value_parser = crate::units::listen_address)]
    pub address: Option<String>,
    /// The address of the status page with TLS, such as 0.0.0.0:8443. --http stays unencrypted.
    #[arg(long, value_name = "ADDR", value_parser = crate::units::listen_address, requires = "client_tls_cert")]
    pub https: Option<String>,
    /// The host names under which the status page may be requested, besides IP addresses and
    /// localhost.
    #[arg(
        long = "http-host",
        value_name = "NAMES",
        value_delimiter = ',',
        requires = "status_page"
    )]
    pub hosts: Vec<String>,
    /// The URLs of the status pages of the other members.
    #[arg(skip)]
    pub pages: BTreeMap<NodeId, String>,
    /// The gossip service, whose metrics the page includes.
    #[arg(skip)]
    pub discovery: Option<Discovery>,
}

impl Http {
    /// Opens the configured listeners, which close when the result is dropped. An error states the
    /// cause and the remedy.
    ///
    /// Remedies start with `admin_command`. The page uses the same `passwords` and certificate as
    /// the port for Redis clients.
    pub(crate) async fn open(
        self,
        admin_command: &str,
        node: Node<Store>,
        passwords: Passwords,
        tls: Option<ListenerTls>,
    ) -> Result<Vec<StatusPage>, Explanation> {
        let metrics = self
            .discovery
            .clone()
            .map(|discovery| MetricsText::new(move || discovery.metrics_text()));
        let mut pages = Vec::new();
        for (address, config) in self.listeners(passwords, tls) {
            let config = config
                .metrics(metrics.clone())
                .admin_command(Some(admin_command.to_owned()));
            pages.push(
                config
                    .open(&address, node.clone())
                    .await
                    .map_err(|error| Self::open_error(&address, &error))?,
            );
        }
        Ok(pages)
    }

    /// Returns the address and the configuration of each listener.
    pub(crate) fn listeners(
        &self,
        passwords: Passwords,
        tls: Option<ListenerTls>,
    ) -> Vec<(String, StatusPageConfig)> {
        let requires_password = passwords.protect_page();
        let password = PagePassword::verified_by(move |given| passwords.is_known(given));
        let config = StatusPageConfig::default()
            .hosts(self.hosts.clone())
            .password(requires_password.then_some(password))
            .password_option(Some("--requirepass-file".to_owned()))
            .pages(self.pages.clone());
        let listeners = [(&self.address, None), (&self.https, tls.map(page_tls))].into_iter();
        listeners
            .filter_map(|(address, tls)| Some((address.clone()?, config.clone().tls(tls))))
            .collect()
    }

    pub(crate) fn open_error(address: &str, error: &io::Error) -> Explanation {
        Explanation::new(format!("cannot show a status page on {address}: {error}"))
            .with_remedy("see --http and --https")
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
    let lock = Arc::<Mutex<()>>::default();
    PageTls::new(move |stream| {
        let tls = tls.clone();
        let lock = lock.clone();
        async move { throttled(&lock, tls.accept_http(stream)).await }
    })
}
