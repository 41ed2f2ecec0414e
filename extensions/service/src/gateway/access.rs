//! [`Access`]: decides which requests the gateway serves, and with which permission.

use std::io;
use std::net::SocketAddr;

use axum::extract::Request;
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderValue, StatusCode};
use quorate::client::{ClientAccess, Permission};
use quorate::health::Condition;
use quorate::internal::HttpAccess;
use quorate_net::http::{Hosts, SiteRefusal, SiteRule};
use quorate_net::internal::Grant;
use quorate_net::{ByteStream, Socket};
use quorate_status_page::internal::parse_authorization;

use super::PORT;
use super::error::GatewayError;
use super::http_port::CROSS_ORIGIN_REMEDY;

/// The access policy of a gateway.
pub(super) struct Access {
    policy: HttpAccess,
    /// The allowed host names, in addition to `localhost`.
    hosts: Vec<String>,
    /// The ALPN protocols of the port.
    protocols: &'static [&'static str],
}

/// What is known about the client of a connection.
#[derive(Clone, Copy)]
pub(super) struct Caller {
    pub(super) address: Option<SocketAddr>,
    has_tls: bool,
    /// The permission without a secret: that of a certificate, or of anonymous clients.
    permission: Option<Permission>,
}

impl Access {
    pub(super) fn new(policy: ClientAccess, hosts: Vec<String>) -> Self {
        Self {
            policy: HttpAccess::new(policy, PORT),
            hosts,
            protocols: &["http/1.1"],
        }
    }

    /// Creates the policy of a service's own server at the port `name`.
    #[cfg(feature = "program")]
    pub(super) fn of_own_server(
        policy: ClientAccess,
        name: &'static str,
        hosts: Vec<String>,
        protocols: &'static [&'static str],
    ) -> Self {
        Self {
            policy: HttpAccess::new(policy, name),
            hosts,
            protocols,
        }
    }

    /// Refuses `address` if other machines could use it without a credential, or would send secrets
    /// to it without TLS. Returns the health problem of a gateway that is open by choice.
    pub(super) fn admit_port(&self, address: SocketAddr) -> io::Result<Option<Condition>> {
        self.policy.admit_port(PORT, address)
    }

    /// Runs the TLS handshake, if the gateway has TLS. Also returns the grant of the client's certificate.
    pub(super) async fn secure(
        &self,
        stream: ByteStream,
    ) -> io::Result<(Socket<ByteStream>, Caller, Grant)> {
        let address = stream.remote_addr();
        let (socket, permission, grant) = self.policy.secure(stream, self.protocols).await?;
        let caller = Caller {
            address,
            has_tls: socket.uses_tls(),
            permission,
        };
        Ok((socket, caller, grant))
    }

    /// Returns the permission of a request, if that permission includes `required`, and the grant of
    /// the request's secret.
    pub(super) fn authorize<B>(
        &self,
        caller: Caller,
        request: &Request<B>,
        required: Permission,
    ) -> Result<(Permission, Grant), GatewayError> {
        self.require_tls(caller)?;
        // A web page can point its own name at this port. A certificate or a secret defeats that.
        let is_unprotected =
            !self.policy.has_tls() && self.policy.shared().is_open_to(Permission::Read);
        let rule = SiteRule {
            hosts: if is_unprotected {
                Hosts::Listed(&self.hosts)
            } else {
                Hosts::Any
            },
            origins: &[],
            has_tls: caller.has_tls,
        };
        if let Err(refusal) = rule.check(request) {
            let (code, remedy) = match refusal {
                SiteRefusal::UnknownHost { .. } => (
                    "unknown_host",
                    "use an IP address or localhost, or allow the name with the member's --http-host",
                ),
                SiteRefusal::CrossOrigin { .. } => ("cross_origin", CROSS_ORIGIN_REMEDY),
            };
            return self.refuse(caller, refusal.status(), code, &refusal.to_string(), remedy);
        }
        let header = request.headers().get(AUTHORIZATION);
        self.check_credential(caller, header.map(HeaderValue::as_bytes), required)
    }

    /// Refuses a plaintext connection to a port with TLS.
    pub(super) fn require_tls(&self, caller: Caller) -> Result<(), GatewayError> {
        if self.policy.has_tls() && !caller.has_tls {
            let cause = "the request does not use TLS";
            return self.refuse(
                caller,
                StatusCode::BAD_REQUEST,
                "no_tls",
                cause,
                "use https://",
            );
        }
        Ok(())
    }

    /// Logs a refusal, and returns it.
    fn refuse<T>(
        &self,
        caller: Caller,
        status: StatusCode,
        code: &'static str,
        cause: &str,
        remedy: &str,
    ) -> Result<T, GatewayError> {
        let error = GatewayError::new(status, code, cause).with_remedy(remedy);
        self.policy
            .log_refusal(caller.address, code, &error.to_string());
        Err(error)
    }

    /// The part of [`authorize`](Self::authorize) that checks the certificate, and the value of the
    /// header `Authorization`.
    pub(super) fn check_credential(
        &self,
        caller: Caller,
        authorization: Option<&[u8]>,
        required: Permission,
    ) -> Result<(Permission, Grant), GatewayError> {
        let credential = self.policy.shared().credential_for(required);
        let unauthorized = |code, cause| {
            let remedy =
                format!("use {credential}; a secret goes into `Authorization: Bearer SECRET`");
            self.refuse(caller, StatusCode::UNAUTHORIZED, code, cause, &remedy)
        };
        let mut permission = caller.permission;
        let mut grant = Grant::default();
        // On a gateway without secrets, the header may be meant for the service's own routes.
        if self.policy.has_secrets()
            && let Some(header) = authorization
        {
            let secret = parse_authorization(header);
            let Some((granted, of_secret)) =
                secret.and_then(|secret| self.policy.permission_of(&secret))
            else {
                return unauthorized("wrong_secret", "the secret of the request is not accepted");
            };
            permission = permission.max(Some(granted));
            grant = of_secret;
        }
        match permission {
            None => unauthorized(
                "no_secret",
                "the request has neither secret nor certificate",
            ),
            Some(granted) if granted < required => {
                let cause = format!("this client may {granted}, not {required}");
                let remedy = format!("give it {credential}");
                self.refuse(caller, StatusCode::FORBIDDEN, "forbidden", &cause, &remedy)
            }
            Some(granted) => Ok((granted, grant)),
        }
    }
}
