//! [`PortRule`]: without a credential, a port serves only its own machine.

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;

use quorate_consensus_api::health::{Condition, ProblemKind};
use quorate_consensus_api::internal::Explanation;
use quorate_text::program_name;
use tracing::warn;

use crate::port::incoming::Incoming;

/// Returns whether only this machine can use `address`.
pub const fn is_loopback(address: SocketAddr) -> bool {
    address.ip().to_canonical().is_loopback()
}

/// What a port would give away to another machine.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Exposure {
    /// Whether a caller without a credential can read or change data.
    pub is_open: bool,
    /// Whether callers send a password without TLS.
    pub has_plaintext_passwords: bool,
}

impl Exposure {
    /// Returns the exposure of a port whose credential is never sent, such as a shared secret.
    pub const fn open_if(is_open: bool) -> Self {
        Self {
            is_open,
            has_plaintext_passwords: false,
        }
    }

    /// Returns the exposure of a port whose only credential is a password.
    pub const fn of_password(has_password: bool, has_tls: bool) -> Self {
        Self {
            is_open: !has_password,
            has_plaintext_passwords: has_password && !has_tls,
        }
    }
}

/// A port, as the [`PortRule`] and its messages need it.
#[derive(Clone, Debug)]
pub struct Port {
    /// A noun phrase such as "the client port".
    pub name: String,
    /// The address that the port listens on.
    pub address: String,
    /// Whether only this machine can connect.
    pub is_local: bool,
    /// What the port would give away if it is not local.
    pub exposure: Exposure,
    /// The step that protects the port, such as "pass member.secret to --secret-file".
    pub remedy: String,
    /// The program whose command `credentials` the messages suggest.
    pub program: &'static str,
}

impl Port {
    /// Describes the port `name` at a TCP or UDP address.
    pub fn at(name: &str, address: SocketAddr, exposure: Exposure, remedy: impl Display) -> Self {
        Self {
            name: name.to_owned(),
            address: address.to_string(),
            is_local: is_loopback(address),
            exposure,
            remedy: remedy.to_string(),
            program: program_name(),
        }
    }

    /// Describes the port `name` that takes its connections from `incoming`.
    pub fn of(name: &str, incoming: &Incoming, exposure: Exposure, remedy: impl Display) -> Self {
        Self {
            address: incoming.to_string(),
            is_local: incoming.is_local(),
            ..Self::at(name, incoming.local_addr(), exposure, remedy)
        }
    }

    /// Makes the messages suggest the command `credentials` of `program`.
    #[must_use]
    pub const fn in_program(mut self, program: &'static str) -> Self {
        self.program = program;
        self
    }

    fn is_open(&self) -> bool {
        !self.is_local && self.exposure.is_open
    }

    fn has_plaintext_passwords(&self) -> bool {
        !self.is_local && self.exposure.has_plaintext_passwords
    }

    fn title(&self) -> String {
        format!("{} at {}", self.name, self.address)
    }
}

/// The rule for all ports and for gossip: other machines are served only with a credential, and send
/// no password without TLS. The fields are the operator's exceptions, and neither implies the other.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct PortRule {
    /// Whether other machines are served without a credential.
    pub insecure: bool,
    /// Whether other machines may send passwords without TLS.
    pub plaintext_passwords: bool,
}

impl PortRule {
    /// Returns the rule for a port that has no passwords.
    pub const fn insecure_if(insecure: bool) -> Self {
        Self {
            insecure,
            plaintext_passwords: false,
        }
    }

    /// Returns whether a port with `exposure` may serve other machines.
    pub const fn permits(self, exposure: Exposure) -> bool {
        (self.insecure || !exposure.is_open)
            && (self.plaintext_passwords || !exposure.has_plaintext_passwords)
    }

    /// Checks `ports` before they serve.
    ///
    /// # Errors
    /// An explanation that names every refused port, so that a single correction is enough.
    pub fn check<'a>(self, ports: impl IntoIterator<Item = &'a Port>) -> Result<(), Explanation> {
        let mut open = Vec::new();
        let mut steps: Vec<&str> = Vec::new();
        let mut plaintext = Vec::new();
        let mut program = program_name();
        for port in ports {
            if port.is_open() && !self.insecure {
                open.push(port.title());
                program = port.program;
                if !steps.contains(&port.remedy.as_str()) {
                    steps.push(&port.remedy);
                }
            }
            if port.has_plaintext_passwords() && !self.plaintext_passwords {
                plaintext.push(port.title());
            }
        }
        let mut causes = Vec::new();
        let mut remedies = Vec::new();
        if !open.is_empty() {
            let open = open.join(" and ");
            causes.push(format!(
                "other machines could use {open} without a credential"
            ));
            remedies.push(format!(
                "{}; or listen on 127.0.0.1; or set --insecure (`insecure` in the library), \
                 which a cluster that already runs without credentials needs for its upgrade",
                protection(program, &steps.join(", and "))
            ));
        }
        if !plaintext.is_empty() {
            let plaintext = plaintext.join(" and ");
            causes.push(format!(
                "other machines would send passwords to {plaintext} without TLS"
            ));
            remedies.push(
                "serve passwords only on 127.0.0.1 or with TLS: `credentials DIRECTORY --node` creates \
                 certificates, and prints their flags; behind a proxy with TLS or on a \
                 trusted network, set --plaintext-passwords (`plaintext_passwords` in the library)"
                    .to_owned(),
            );
        }
        if causes.is_empty() {
            return Ok(());
        }
        Err(Explanation::new(causes.join(", and ")).with_remedy(remedies.join("; also ")))
    }

    /// Checks `port`, and logs each exception that it needs. Returns the
    /// [condition](Self::condition) that its owner adds to the node's health checks.
    ///
    /// # Errors
    /// [`InvalidInput`](io::ErrorKind::InvalidInput), with the error of [`check`](Self::check).
    pub fn admit(self, port: &Port) -> io::Result<Option<Condition>> {
        self.check([port])
            .map_err(|refusal| io::Error::new(io::ErrorKind::InvalidInput, refusal))?;
        if port.has_plaintext_passwords() {
            warn!(
                "--plaintext-passwords lets {} take passwords without TLS",
                port.title()
            );
        }
        let condition = self.condition(port);
        if let Some(Condition { cause, remedy, .. }) = &condition {
            warn!("{cause}; {remedy}");
        }
        Ok(condition)
    }

    /// Returns the health problem of `port`, if [`insecure`](Self::insecure) opens it.
    pub fn condition(self, port: &Port) -> Option<Condition> {
        if !(self.insecure && port.is_open()) {
            return None;
        }
        let title = port.title();
        let cause = format!("--insecure opens {title} to anybody who reaches it");
        Some(
            Condition::warning(
                ProblemKind::Insecure,
                cause,
                protection(port.program, &port.remedy),
            )
            .subject(title),
        )
    }
}

/// Returns the command that creates credentials, followed by the `steps` that use them.
fn protection(program: &str, steps: &str) -> String {
    format!("create credentials with `{program} credentials DIRECTORY`, and {steps}")
}

#[cfg(test)]
mod tests {
    use quorate_test_base::captured_log::CapturedLog;

    use super::*;

    const OPEN: Exposure = Exposure::open_if(true);
    const PLAINTEXT: Exposure = Exposure::of_password(true, false);

    fn port(address: &str, exposure: Exposure) -> Port {
        Port::at(
            "the port",
            address.parse().unwrap(),
            exposure,
            "set --secret",
        )
    }

    #[test]
    fn each_exception_permits_only_its_own_exposure() {
        let both = Exposure {
            is_open: true,
            ..PLAINTEXT
        };
        let exposures = [Exposure::of_password(true, true), OPEN, PLAINTEXT, both];
        for (insecure, plaintext_passwords, permitted) in [
            (false, false, [true, false, false, false]),
            (true, false, [true, true, false, false]),
            (false, true, [true, false, true, false]),
            (true, true, [true; 4]),
        ] {
            let rule = PortRule {
                insecure,
                plaintext_passwords,
            };
            let passes = |address| exposures.map(|it| rule.check([&port(address, it)]).is_ok());
            assert_eq!(exposures.map(|it| rule.permits(it)), permitted, "{rule:?}");
            for address in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "[::ffff:10.0.0.1]:1"] {
                assert_eq!(passes(address), permitted, "{rule:?} at {address}");
            }
            for address in [
                "127.0.0.1:1",
                "127.0.1.1:1",
                "[::1]:1",
                "[::ffff:127.0.0.1]:1",
            ] {
                assert_eq!(passes(address), [true; 4], "{rule:?} at {address}");
            }
        }
    }

    #[test]
    fn refusal_names_all_ports_and_each_remedy_once() {
        let ports = [
            port("0.0.0.0:1", OPEN),
            port("0.0.0.0:2", OPEN),
            port("0.0.0.0:3", PLAINTEXT),
        ];
        let refusal = PortRule::default().check(&ports).unwrap_err().to_string();
        for part in [
            "0.0.0.0:1",
            "0.0.0.0:2",
            "0.0.0.0:3 without TLS",
            "`quorate credentials DIRECTORY`",
            "set --secret",
            "--insecure",
            "--plaintext-passwords",
        ] {
            assert_eq!(refusal.matches(part).count(), 1, "{part}: {refusal}");
        }
    }

    #[test]
    fn insecure_reports_only_ports_that_it_opens() {
        let log = CapturedLog::start();
        let admit = |port| PortRule::insecure_if(true).admit(&port).unwrap();
        assert_eq!(admit(port("127.0.0.1:1", OPEN)), None);
        assert_eq!(admit(port("0.0.0.0:2", Exposure::default())), None);
        assert_eq!(
            admit(port("0.0.0.0:3", OPEN)).unwrap().kind,
            ProblemKind::Insecure
        );
        assert_eq!(log.count("--insecure opens"), 1);
        assert_eq!(log.count("--insecure opens the port at 0.0.0.0:3"), 1);
    }
}
