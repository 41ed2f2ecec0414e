//! [`PageOptions`]: the status page of a member, for browsers and monitoring systems.

use std::io;
use std::sync::Arc;

use clap::{ArgGroup, Args};
use quorate_discovery::Discovery;
use quorate_program::{Explanation, address};
use quorate_status_page::{MetricsText, PageTls, StatusPageConfig};
use tokio::sync::Mutex;

use crate::credentials::handshake::throttled;
use crate::credentials::tls::ListenerTls;

/// The flags of the status page.
#[derive(Clone, Default, Debug, Args)]
#[command(
    next_help_heading = "Status page and metrics",
    group = ArgGroup::new("http_ports").args(["http", "https"]).multiple(true)
)]
#[non_exhaustive]
pub struct PageOptions {
    /// The address of the status page and of /health, /ready, /metrics and /status.json, such as
    /// 127.0.0.1:8080. Off by default. If the page needs a password, /health and /ready respond
    /// without it, but omit causes.
    #[arg(long, value_name = "ADDR", value_parser = address::listen)]
    pub http: Option<String>,
    /// The address of the status page with TLS, such as 0.0.0.0:8443. --http stays unencrypted.
    #[arg(long, value_name = "ADDR", value_parser = address::listen, requires = "client_tls_cert")]
    pub https: Option<String>,
    /// The host names under which this node may be requested over HTTP, besides IP addresses and
    /// localhost.
    #[arg(
        long = "http-host",
        value_name = "NAMES",
        value_delimiter = ',',
        requires = "http_ports"
    )]
    pub hosts: Vec<String>,
}

impl PageOptions {
    /// Returns the address and the configuration of each listener. The metrics include those of the
    /// gossip service that `discovery` returns.
    pub(crate) fn listeners(
        &self,
        mut config: StatusPageConfig,
        tls: Option<&ListenerTls>,
        discovery: impl Fn() -> Option<Discovery> + Send + Sync + 'static,
    ) -> Vec<(String, StatusPageConfig)> {
        config.hosts.extend(self.hosts.iter().cloned());
        let own_metrics = config.metrics.take();
        config.metrics = Some(MetricsText::new(move || {
            let gossip = discovery().map(|discovery| discovery.metrics_text());
            let own = own_metrics.as_ref().map(MetricsText::render);
            gossip.into_iter().chain(own).collect()
        }));
        let listeners = [
            (&self.http, None),
            (&self.https, tls.cloned().map(page_tls)),
        ];
        listeners
            .into_iter()
            .filter_map(|(address, tls)| Some((address.clone()?, config.clone().tls(tls))))
            .collect()
    }
}

/// Explains why the page cannot be opened.
pub(crate) fn open_error(address: &str, error: &io::Error) -> Explanation {
    Explanation::new(format!("cannot show a status page on {address}: {error}"))
        .with_remedy("see --http and --https")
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
