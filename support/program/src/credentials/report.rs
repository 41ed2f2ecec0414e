//! [`Report`]: the files of a run, and the flags that take them.

use std::fmt::{self, Display};

use quorate_text::shell_word;

use super::directory::Directory;
use super::node::Node;
use super::{CredentialsOptions, Program};

/// The result of the command `credentials`. Its text is for the operator.
#[derive(Debug)]
pub struct Report {
    /// The names of the new files.
    pub created: Vec<String>,
    /// The names of the requested files that existed already, and are unchanged.
    pub kept: Vec<String>,
    /// Each process or group of processes, with its flags.
    pub flags: Vec<(String, Vec<String>)>,
    /// Further advice.
    notes: Vec<&'static str>,
}

impl Report {
    pub(super) fn new(
        options: &CredentialsOptions,
        program: Program,
        nodes: &[Node],
        has_secrets: bool,
        directory: &Directory,
    ) -> Self {
        let mut report = Self {
            created: directory.created().map(str::to_owned).collect(),
            kept: directory.kept.clone(),
            flags: Vec::new(),
            notes: Vec::new(),
        };
        let flag = |name: &str, file: &str| {
            format!(
                "--{name} {}",
                shell_word(&directory.path(file).to_string_lossy())
            )
        };
        if has_secrets {
            for (audience, flags) in secret_flags(program) {
                let flags = flags
                    .iter()
                    .map(|(name, secret)| flag(name, &format!("{secret}.secret")));
                report.flags.push(((*audience).to_owned(), flags.collect()));
            }
        }
        let names_hosts = nodes.iter().any(|node| node.member_name.is_none());
        for node in nodes {
            let flags = node_flags(program, &format!("node-{}", node.name), names_hosts, flag);
            report.flags.push((format!("node {}", node.name), flags));
        }
        let [authority, certificate, key] = match program {
            Program::Service => ["tls-ca", "tls-cert", "tls-key"],
            Program::Etcd => ["cacert", "cert", "key"],
        };
        if !nodes.is_empty() {
            report.flags.push((
                "every client with TLS".to_owned(),
                vec![flag(authority, "ca.pem")],
            ));
        }
        if !options.client.is_empty() {
            let file = format!("{}.pem", options.permission.authority());
            let flags = match (program, options.permission.authority()) {
                (Program::Etcd, _) => vec![
                    "--client-cert-auth".to_owned(),
                    flag("trusted-ca-file", &file),
                ],
                (_, "client-ca") => vec![flag("client-ca", &file)],
                (_, name) => vec![flag(&format!("client-{name}"), &file)],
            };
            report
                .flags
                .push(("every node, for these clients".to_owned(), flags));
        }
        for name in &options.client {
            let flags = vec![
                flag(certificate, &format!("client-{name}.pem")),
                flag(key, &format!("client-{name}-key.pem")),
            ];
            report.flags.push((format!("the client {name}"), flags));
        }
        report.add_notes(options);
        report
    }

    fn add_notes(&mut self, options: &CredentialsOptions) {
        if options.secret.is_some() {
            self.notes.push(
                "To rotate a secret, first add this secret to its file on every node, in a line that begins with `accept:`.",
            );
            return;
        }
        self.notes
            .push("Copy to each machine the files that its flags name, and keep their mode.");
        if self.created.iter().any(|name| name.ends_with("ca-key.pem")) {
            self.notes.push("No node needs the key of an authority. Keep it in a safe place, for later certificates.");
        }
        if self.kept.iter().any(|name| name.starts_with("node-")) {
            self.notes.push("To renew a certificate, write into a new directory, and name this directory in --authority.");
        }
    }
}

/// The names of flags, each with the name of its secret.
type SecretFlags = &'static [(&'static str, &'static str)];

/// Returns the flags for the secrets, by the processes that take them.
const fn secret_flags(program: Program) -> &'static [(&'static str, SecretFlags)] {
    match program {
        Program::Service => &[
            (
                "every node",
                &[
                    ("secret-file", "member"),
                    ("client-secret-file", "client"),
                    ("client-read-secret-file", "read"),
                    ("client-admin-secret-file", "admin"),
                    ("http-password-file", "page"),
                ],
            ),
            ("the commands of operators", &[("secret-file", "admin")]),
        ],
        Program::Etcd => &[
            ("every node", &[("peer-secret-file", "member")]),
            (
                "a node with --listen-operator-address",
                &[("operator-secret-file", "admin")],
            ),
        ],
    }
}

/// Returns the flags of a node with the files `NAME.pem` and `NAME-key.pem`.
fn node_flags(
    program: Program,
    name: &str,
    names_hosts: bool,
    flag: impl Fn(&str, &str) -> String,
) -> Vec<String> {
    let certificate = format!("{name}.pem");
    let key = format!("{name}-key.pem");
    let names = match program {
        Program::Service => [
            "tls-cert",
            "tls-key",
            "tls-ca",
            "client-tls-cert",
            "client-tls-key",
        ],
        Program::Etcd => [
            "peer-cert-file",
            "peer-key-file",
            "peer-trusted-ca-file",
            "cert-file",
            "key-file",
        ],
    };
    let files = [&*certificate, &key, "ca.pem", &certificate, &key];
    let mut flags: Vec<_> = names
        .iter()
        .zip(files)
        .map(|(name, file)| flag(name, file))
        .collect();
    if names_hosts && program != Program::Etcd {
        flags.push("--tls-verify-hosts".to_owned());
    }
    flags
}

impl Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (heading, names) in [
            ("Created", &self.created),
            ("Kept, because they exist", &self.kept),
        ] {
            if !names.is_empty() {
                writeln!(f, "{heading}: {}", names.join(", "))?;
            }
        }
        for (audience, flags) in &self.flags {
            writeln!(f, "\nFlags of {audience}:\n  {}", flags.join(" \\\n  "))?;
        }
        writeln!(f, "\n{}", self.notes.join("\n"))
    }
}
