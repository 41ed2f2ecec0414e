//! The status page of a service whose node has not started yet, for example because it waits for
//! discovery.

use std::io;
use std::net::SocketAddr;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{self, HeaderValue};
use hyper::{Request, Response, StatusCode};
use quorate_node::internal::Exposition;
use tokio::net::ToSocketAddrs;

use crate::config::{MetricsText, StatusPageConfig};
use crate::password::Authenticator;
use crate::respond::{NOT_FOUND, TEXT, check_request, new_response, unavailable};
use crate::server::{Handler, StatusPage};

/// The page's Content Security Policy. The page has no script.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";
const STYLE: &str = "body{font:1rem/1.5 system-ui,sans-serif;max-width:44rem;margin:2rem auto;padding:0 1rem;overflow-wrap:anywhere}";

impl StatusPageConfig {
    /// Opens a status page for a service that has no node yet. `reason` returns what the service
    /// waits for, and is called for each request.
    ///
    /// `/health` responds with 200, so that a supervisor does not restart the process. `/ready`
    /// responds with 503 and the reason. `/status.json` has the fields `state` (`"waiting"`),
    /// `cluster`, `ready` and `waiting_for`. `/metrics` has the gauge `quorate_waiting`. Once the
    /// node runs, let the page [show](StatusPage::show) it.
    ///
    /// ```no_run
    /// # use quorate_status_page::StatusPageConfig;
    /// # async fn open<S: quorate_consensus_api::StateMachine>(start_node: impl Future<Output = quorate_node::Node<S>>) -> std::io::Result<()> {
    /// let config = StatusPageConfig::default();
    /// let mut page = config.clone().open_waiting("0.0.0.0:8080", "orders", || "the log is being read".to_owned()).await?;
    /// let node = start_node.await;
    /// page.show(config, node)?;
    /// # Ok(()) }
    /// ```
    ///
    /// # Errors
    /// The errors of [`open`](Self::open).
    pub async fn open_waiting(
        self,
        address: impl ToSocketAddrs,
        cluster: &str,
        reason: impl Fn() -> String + Send + Sync + 'static,
    ) -> io::Result<StatusPage> {
        let cluster = cluster.to_owned();
        let authenticator = Authenticator::default();
        StatusPage::open_for_handler(
            address,
            Waiting {
                config: self,
                authenticator,
                cluster,
                reason,
            },
        )
        .await
    }
}

/// The request handler of a waiting page.
struct Waiting<F> {
    config: StatusPageConfig,
    authenticator: Authenticator,
    cluster: String,
    reason: F,
}

impl<F: Fn() -> String + Send + Sync + 'static> Handler for Waiting<F> {
    fn config(&self) -> &StatusPageConfig {
        &self.config
    }

    #[expect(
        clippy::unused_async_trait_impl,
        reason = "it reads like the other implementations"
    )]
    async fn handle(
        &self,
        request: &Request<Incoming>,
        from: Option<SocketAddr>,
    ) -> Response<Full<Bytes>> {
        let may_read = match check_request(request, from, &self.config, &self.authenticator) {
            Ok(may_read) => may_read,
            Err(refusal) => return *refusal,
        };
        match request.uri().path() {
            "/" => self.page(),
            "/health" => new_response(StatusCode::OK, TEXT, "ok\n"),
            "/ready" if may_read => unavailable(&(self.reason)()),
            "/ready" => unavailable("unavailable"),
            "/metrics" => new_response(
                StatusCode::OK,
                "text/plain; version=0.0.4; charset=utf-8",
                self.metrics(),
            ),
            "/status.json" => {
                let cluster = &self.cluster;
                let reason = (self.reason)();
                let report = serde_json::json!({ "state": "waiting", "cluster": cluster, "ready": false, "waiting_for": reason });
                new_response(StatusCode::OK, "application/json", report.to_string())
            }
            _ => new_response(StatusCode::NOT_FOUND, TEXT, NOT_FOUND),
        }
    }
}

impl<F: Fn() -> String> Waiting<F> {
    /// Returns the HTML page. It reloads itself, and so becomes the node's page.
    fn page(&self) -> Response<Full<Bytes>> {
        let cluster = html_text(&self.cluster);
        let reason = html_text(&(self.reason)());
        let seconds = self.config.refresh_every.as_secs().max(2);
        let html = format!(
            "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width,initial-scale=1\">\n\
             <meta name=\"color-scheme\" content=\"light dark\">\n<meta http-equiv=\"refresh\" content=\"{seconds}\">\n\
             <title>Waiting: {cluster}</title>\n<style>{STYLE}</style>\n<h1>Waiting for cluster {cluster}</h1>\n<p>{reason}</p>\n</html>\n"
        );
        let mut page = new_response(StatusCode::OK, "text/html; charset=utf-8", html);
        page.headers_mut().insert(
            header::CONTENT_SECURITY_POLICY,
            HeaderValue::from_static(POLICY),
        );
        page
    }

    fn metrics(&self) -> String {
        let mut page = Exposition::with_labels(&[("cluster", &self.cluster)]);
        page.gauge("quorate_waiting", "1 while the process has no node yet.", 1);
        let exported = self
            .config
            .metrics
            .as_ref()
            .map_or_default(MetricsText::render);
        page.into_text() + &exported
    }
}

/// Escapes text for the content of an HTML element.
fn html_text(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::PagePassword;

    async fn open(config: StatusPageConfig) -> StatusPage {
        config
            .open_waiting("127.0.0.1:0", "a\"<b>", || "no <seed> responds".to_owned())
            .await
            .unwrap()
    }

    async fn get(page: &StatusPage, path: &str) -> String {
        let mut stream = TcpStream::connect(page.local_addr()).await.unwrap();
        let mut reply = String::new();
        stream
            .write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())
            .await
            .unwrap();
        stream.read_to_string(&mut reply).await.unwrap();
        reply
    }

    #[tokio::test]
    async fn waiting_page_is_healthy_not_ready_and_frees_port_on_close() {
        let page = open(StatusPageConfig::default()).await;
        for (path, code, part) in [
            ("/health", " 200 ", "\nok\n"),
            ("/ready", " 503 ", "\nno <seed> responds\n"),
            (
                "/",
                " 200 ",
                "cluster a\"&lt;b&gt;</h1>\n<p>no &lt;seed&gt; responds",
            ),
            (
                "/metrics",
                " 200 ",
                "\nquorate_waiting{cluster=\"a\\\"<b>\"} 1\n",
            ),
            ("/status.json", " 200 ", "\"state\":\"waiting\""),
            ("/other", " 404 ", "Not found"),
        ] {
            let reply = get(&page, path).await;
            assert!(
                reply.contains(code) && reply.contains(part),
                "{path}: {reply}"
            );
        }
        let address = page.local_addr();
        page.close().await;
        TcpListener::bind(address).await.unwrap();
    }

    #[tokio::test]
    async fn waiting_page_with_password_hides_reason() {
        let page =
            open(StatusPageConfig::default().password(Some(PagePassword::new("secret")))).await;
        for (path, code) in [
            ("/health", " 200 "),
            ("/ready", " 503 "),
            ("/", " 401 "),
            ("/status.json", " 401 "),
        ] {
            let reply = get(&page, path).await;
            assert!(
                reply.contains(code) && !reply.contains("seed"),
                "{path}: {reply}"
            );
        }
    }
}
