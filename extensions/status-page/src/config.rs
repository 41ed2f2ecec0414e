//! [`StatusPageConfig`]: the options of a status page, with their defaults and ranges.

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_consensus_api::{NodeId, OptionError};
use quorate_net::internal::{Exposure, Port, PortRule};
use quorate_options::options;

use crate::page_tls::PageTls;
use crate::password::PagePassword;

options! {
    /// Options of a status page.
    ///
    /// ```no_run
    /// # use quorate_consensus_api::StateMachine;
    /// # use quorate_status_page::StatusPageConfig;
    /// # async fn open<S: StateMachine>(node: quorate_node::Node<S>) -> std::io::Result<()> {
    /// let config = StatusPageConfig::default().hosts(vec!["orders-1.example.com".to_owned()]);
    /// let page = config.open("0.0.0.0:8080", node).await?;
    /// # Ok(()) }
    /// ```
    #[derive(Clone, Debug)]
    pub struct StatusPageConfig {
        /// The maximum number of connections. A further connection closes the oldest, so that idle
        /// clients cannot block health checks.
        connections_max: usize = [256] in [1 ..],
        /// The maximum size of a request, in bytes.
        request_bytes_max: usize = [16 KiB] in [8 KiB ..= 1 MiB],
        /// The timeout of a connection, from `accept` to the end of the response. Each request uses
        /// its own connection.
        connection_max: Duration = [10 s] in [100 ms ..= 10 min],
        /// The timeout of the linearizable read that checks readiness. Must be less than
        /// `connection_max`.
        ready_max: Duration = [1 s] in [10 ms ..= 1 min],
        /// The interval at which the page in a browser polls the status.
        refresh_every: Duration = [1 s] in [100 ms ..= 1 h],
        /// The allowed host names, without a port. IP addresses and `localhost` are always allowed.
        hosts: Vec<String> = [Vec::new()] in [any],
        /// The password for all paths. `/health` and `/ready` also respond to a request without the
        /// password, but then omit the cause of a failure. Browsers prompt for the password;
        /// programs send it by Basic authentication with any user name, or as a Bearer token.
        /// Without a password, other machines get only those two paths and `/metrics`.
        password: Option<PagePassword> = [None] in [any],
        /// The setting of your program that sets the password, such as `--password-file`.
        /// Messages about a page without a password then name that setting instead of `password`.
        password_option: Option<String> = [None] in [any],
        /// TLS for the page, which is then served only over `https://`. Without TLS, a page with a
        /// password opens only on a loopback address, or with `plaintext_passwords`.
        tls: Option<PageTls> = [None] in [any],
        /// Whether other machines may read a page that has no password. The node then reports the
        /// problem `insecure`.
        insecure: bool = [false] in [any],
        /// Whether other machines may send the password without TLS, for example from a proxy that
        /// terminates TLS.
        plaintext_passwords: bool = [false] in [any],
        /// The URLs of the other nodes' pages, such as `http://10.0.0.2:8080/`, for this page to
        /// link to.
        pages: BTreeMap<NodeId, String> = [BTreeMap::new()] in [any],
        /// The service's admin command, such as `orders`. The page then suggests
        /// `orders remove 3` instead of the call `node.remove(3)`. The command must
        /// support the subcommands `remove ID` and `address ID ADDRESS`. The page of a host with
        /// partitions always suggests `quorate partitions`.
        admin_command: Option<String> = [None] in [any],
        /// The output of the service's own exporter, which `/metrics` serves in addition to the
        /// node's status.
        metrics: Option<MetricsText> = [None] in [any],
    }
    fits Self::check_consistency;
}

impl StatusPageConfig {
    pub(crate) const fn rule(&self) -> PortRule {
        PortRule {
            insecure: self.insecure,
            plaintext_passwords: self.plaintext_passwords,
        }
    }

    pub(crate) const fn exposure(&self) -> Exposure {
        Exposure::of_password(self.password.is_some(), self.tls.is_some())
    }

    /// Describes the page at `address` for the [rule](Self::rule).
    pub(crate) fn port(&self, address: SocketAddr) -> Port {
        let option = self.password_option.as_deref();
        let option = option.unwrap_or("`StatusPageConfig::password`");
        let remedy = format!("pass page.secret to {option}");
        Port::at("the status page", address, self.exposure(), remedy)
    }

    fn check_consistency(&self) -> Result<(), OptionError> {
        if self.ready_max >= self.connection_max {
            let problem = format!(
                "is {:?}; it must be less than connection_max",
                self.ready_max
            );
            return Err(OptionError::new("ready_max", problem));
        }
        let is_name = |host: &str| !host.is_empty() && !host.contains(['/', ':', '*', ' ']);
        if let Some(host) = self.hosts.iter().find(|host| !is_name(host)) {
            let problem =
                format!("has {host:?}; write the name alone, such as orders-1.example.com");
            return Err(OptionError::new("hosts", problem));
        }
        let is_web = |url: &str| url.starts_with("http://") || url.starts_with("https://");
        if let Some(url) = self.pages.values().find(|url| !is_web(url)) {
            let problem =
                format!("has {url:?}; write the whole address, such as http://10.0.0.2:8080/");
            return Err(OptionError::new("pages", problem));
        }
        Ok(())
    }
}

/// A function that renders the service's metrics in Prometheus' text format.
///
/// ```
/// # use quorate_status_page::{MetricsText, StatusPageConfig};
/// # struct Handle;
/// # impl Handle { fn render(&self) -> String { String::new() } }
/// # let handle = Handle;
/// // `handle` is what `PrometheusBuilder::install_recorder` returned before the node was started.
/// let config = StatusPageConfig::default().metrics(Some(MetricsText::new(move || handle.render())));
/// ```
#[derive(Clone)]
pub struct MetricsText(Arc<dyn Fn() -> String + Send + Sync>);

impl MetricsText {
    /// Wraps `render`, which is called for each request to `/metrics` and should return quickly.
    pub fn new(render: impl Fn() -> String + Send + Sync + 'static) -> Self {
        Self(Arc::new(render))
    }

    /// Calls the function.
    pub fn render(&self) -> String {
        (self.0)()
    }
}

impl fmt::Debug for MetricsText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MetricsText")
    }
}
