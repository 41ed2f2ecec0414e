//! Applies the rule of all ports to clients: other machines are served only with a client
//! certificate, or while authentication is enabled.
//!
//! Authentication is replicated state, which can change at any time. So a port opens in any case,
//! and the rule is checked for each call.

use std::future::pending;

use quorate::health::HealthCheckGuard;
use quorate_net::internal::{Exposure, Port, PortRule};
use tonic::Status;

use super::gate::Gate;
use super::tls::Tls;
use crate::grpc::status::from_account_refusal;
use crate::member::MemberHandle;

const REMEDY: &str = "require client certificates with https:// and --trusted-ca-file, or run `etcdctl auth enable` through a loopback URL";
/// The probe, which holds no user data.
const HEALTH_SERVICE: &str = "/grpc.health.v1.Health/";
/// The calls that a remote client may make without a valid user. Each has its own check.
const CALLS_WITHOUT_USER: [&str; 5] = [
    "/etcdserverpb.Auth/Authenticate",
    "/etcdserverpb.Auth/AuthStatus",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Lease/LeaseKeepAlive",
    "/etcdserverpb.Maintenance/Status",
];

/// The properties of a connection, or of the least protected connection of a port, that decide
/// whether its calls are served.
#[derive(Clone, Copy, Debug)]
pub(super) struct Channel {
    /// Whether the client is on this machine.
    pub(super) is_local: bool,
    pub(super) is_encrypted: bool,
    /// Whether the client has a certificate of the port's authority.
    pub(super) has_certificate: bool,
}

impl Channel {
    const fn exposure(self, has_authentication: bool) -> Exposure {
        Exposure {
            is_open: !has_authentication && !self.has_certificate,
            has_plaintext_passwords: has_authentication && !self.is_encrypted,
        }
    }

    fn port(self, address: &str, has_authentication: bool) -> Port {
        Port {
            name: "the client port".to_owned(),
            address: address.to_owned(),
            is_local: self.is_local,
            exposure: self.exposure(has_authentication),
            remedy: REMEDY.to_owned(),
            program: "quorate-etcd",
        }
    }

    /// Refuses the call of `path` if the rule forbids it. `member` acts on behalf of the caller.
    pub(super) fn check(self, member: &MemberHandle, path: &str) -> Result<(), Status> {
        if self.is_local || path.starts_with(HEALTH_SERVICE) {
            return Ok(());
        }
        let rule = rule(member);
        let accounts = member.accounts();
        let has_authentication = accounts.is_enabled();
        if !rule.permits(self.exposure(has_authentication)) {
            let port = self.port("this member", has_authentication);
            let checked = rule.check([&port]);
            checked.map_err(|refusal| Status::permission_denied(refusal.to_string()))?;
        }
        // Permissions are checked when a command is applied, and authentication may be disabled by
        // then.
        let needs_user = !rule.permits(Exposure::open_if(!self.has_certificate));
        if needs_user && !CALLS_WITHOUT_USER.contains(&path) {
            let checked = accounts.check_authenticated(member.caller());
            checked.map_err(from_account_refusal)?;
        }
        Ok(())
    }

    /// Completes once the rule forbids this connection after it has permitted it, so that its
    /// streams end.
    pub(super) async fn revoked(self, member: &MemberHandle) {
        let rule = rule(member);
        let is_permitted = |has_authentication| rule.permits(self.exposure(has_authentication));
        let mut accounts = member.feeds().accounts();
        let is_revoked = !self.is_local
            && accounts
                .wait_for(|it| is_permitted(it.is_enabled()))
                .await
                .is_ok()
            && accounts
                .wait_for(|it| !is_permitted(it.is_enabled()))
                .await
                .is_ok();
        if !is_revoked {
            pending::<()>().await;
        }
    }
}

fn rule(member: &MemberHandle) -> PortRule {
    PortRule {
        insecure: member.config().insecure,
        plaintext_passwords: member.config().plaintext_passwords,
    }
}

/// Logs whether the port at `address` refuses other machines or is open to them, and keeps the
/// health problem of an open port. Never returns.
pub(super) async fn report(
    member: &MemberHandle,
    gate: &Gate,
    address: &str,
    is_local: bool,
    tls: Option<&Tls>,
) {
    let tls = tls.filter(|tls| !tls.is_optional());
    let channel = Channel {
        is_local,
        is_encrypted: tls.is_some(),
        has_certificate: tls.is_some_and(Tls::requires_certificates),
    };
    // Until then, the accounts are those of an earlier state.
    gate.opened().await;
    let mut accounts = member.feeds().accounts();
    loop {
        let has_authentication = accounts.borrow_and_update().is_enabled();
        let _check = admit(member, &channel.port(address, has_authentication));
        let changed = accounts.wait_for(|it| it.is_enabled() != has_authentication);
        if changed.await.is_err() {
            break;
        }
    }
    pending::<()>().await;
}

fn admit(member: &MemberHandle, port: &Port) -> Option<HealthCheckGuard> {
    let admitted = rule(member).admit(port);
    let warn = |refusal: &_| tracing::warn!("clients on other machines are refused: {refusal}");
    let condition = admitted.inspect_err(warn).ok()??;
    let node = member.node();
    Some(node.add_health_check(move |findings| findings.conditions.push(condition.clone())))
}
