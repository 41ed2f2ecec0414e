//! The command `credentials`, which creates the secrets and the certificates of a cluster.
//!
//! | module | job |
//! |---|---|
//! | `directory` | writes files that are private, complete and never replaced |
//! | `node` | parses `--node` |
//! | `certificates` (feature `tls`) | creates authorities, and signs certificates |
//! | `report` | lists the files, and the flags that each program takes |

#[cfg(feature = "tls")]
mod certificates;
mod directory;
mod node;
mod report;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use clap::{Args, ValueEnum};

use self::directory::Directory;
pub use self::report::Report;
use crate::Explanation;

/// The names of a cluster's secrets. Each has the file `NAME.secret`.
const SECRETS: [&str; 5] = ["member", "client", "read", "admin", "page"];
/// Number of random bytes in a secret.
const SECRET_BYTES: usize = 32;
/// Maximum length of a name, which is that of a certificate's common name.
const NAME_BYTES_MAX: usize = 64;

/// The description of the command in a program's help.
pub const ABOUT: &str = "Create the secrets of a cluster in a directory, and with --node its \
    certificates. No file is ever replaced";

/// The program whose flags the command prints.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Program {
    /// A program on `quorate-service`.
    Service,
    /// `quorate-etcd`, whose certificates name only hosts.
    Etcd,
}

/// The flags of `credentials`. The program adds `--cluster`.
#[derive(Args, Clone, PartialEq, Eq, Debug)]
pub struct CredentialsOptions {
    /// The directory for the files, which is created if it is missing. Without other flags, it gets
    /// member.secret, client.secret, read.secret, admin.secret and page.secret
    directory: PathBuf,
    /// Create certificates for these nodes, each with the hosts at which it is dialled, such as
    /// 1=10.0.0.1,2=10.0.0.2,db2.example.com. A new cluster also gets its authority and its
    /// secrets. If IDs are assigned at run time, use any names in their place
    #[arg(long, value_name = "ID=HOSTS")]
    node: Vec<String>,
    /// Create a certificate for the client with this name. Each permission has its own authority
    #[arg(long, value_name = "NAME", value_parser = file_name)]
    client: Vec<String>,
    /// The permission of each --client
    #[arg(
        long,
        value_enum,
        default_value = "write",
        requires = "client",
        ignore_case = true
    )]
    permission: ClientPermission,
    /// Sign with the authorities in this directory. To renew a certificate, give the first
    /// directory here, and write into a new directory
    #[arg(long, value_name = "DIRECTORY")]
    authority: Option<PathBuf>,
    /// The lifetime of the certificates. An authority lasts for 10 years
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u16).range(1..=3650))]
    days: u16,
    /// Create only the secret NAME.secret, for a rotation
    #[arg(long, value_name = "NAME", value_parser = file_name, conflicts_with_all = ["node", "client", "authority", "days"])]
    secret: Option<String>,
}

/// The permission of a client's certificate.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum ClientPermission {
    Read,
    Write,
    Admin,
}

impl ClientPermission {
    /// Returns the name of the authority's files. Clients never share the authority of the nodes,
    /// because its certificates may act as members.
    const fn authority(self) -> &'static str {
        match self {
            Self::Read => "read-ca",
            Self::Write => "client-ca",
            Self::Admin => "admin-ca",
        }
    }
}

impl CredentialsOptions {
    /// Creates the files that are missing. `cluster` is the name in the nodes' certificates.
    ///
    /// # Errors
    /// If the flags or the existing files do not fit, and nothing is written then; or if a file
    /// cannot be written, and the same command then continues.
    pub fn run(&self, program: Program, cluster: Option<&str>) -> Result<Report, Explanation> {
        if program == Program::Etcd && self.permission != ClientPermission::Write {
            return Err(Explanation::new(
                "a certificate does not limit the permission of etcd's clients",
            )
            .with_remedy(
                "leave --permission out, enable authentication, and give the client's user a role",
            ));
        }
        let nodes = node::parse_all(&self.node, program, cluster)?;
        let mut directory = Directory::new(&self.directory);
        let mut has_secrets = false;
        if let Some(name) = &self.secret {
            let file = format!("{}.secret", name.trim_end_matches(".secret"));
            if directory.has(&file) {
                return Err(
                    Explanation::new(format!("{} exists", directory.show(&file)))
                        .with_remedy("choose another name, or delete that file if it is unused"),
                );
            }
            directory.add(&file, new_secret()?);
        } else if nodes.is_empty() && self.client.is_empty() {
            if self.authority.is_some() {
                return Err(Explanation::new("--authority has nothing to sign")
                    .with_remedy("add --node or --client"));
            }
            has_secrets = true;
        } else {
            // A later certificate must not bring new secrets, which no other node would have.
            has_secrets = !nodes.is_empty() && self.authority.is_none() && !directory.has("ca.pem");
        }
        if has_secrets {
            for name in SECRETS {
                directory.add(&format!("{name}.secret"), new_secret()?);
            }
        }
        self.add_certificates(&nodes, &mut directory)?;
        directory.write()?;
        Ok(Report::new(self, program, &nodes, has_secrets, &directory))
    }

    #[cfg(not(feature = "tls"))]
    fn add_certificates(&self, nodes: &[node::Node], _: &mut Directory) -> Result<(), Explanation> {
        if nodes.is_empty() && self.client.is_empty() {
            return Ok(());
        }
        Err(Explanation::new("this program was built without TLS")
            .with_remedy("build it with the feature tls, or leave --node and --client out"))
    }
}

/// Returns the content of a new secret's file: a line of hexadecimal digits, which is also valid as
/// a password and in an HTTP header.
fn new_secret() -> Result<String, Explanation> {
    let mut bytes = [0; SECRET_BYTES];
    getrandom::fill(&mut bytes)
        .map_err(|error| format!("the system gives no random numbers: {error}"))?;
    Ok(hexadecimal(&bytes) + "\n")
}

fn hexadecimal(bytes: &[u8]) -> String {
    let pairs: Vec<_> = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    pairs.concat()
}

/// Parses a name that becomes a part of a file's name.
fn file_name(text: &str) -> Result<String, String> {
    let name = text.trim();
    let is_allowed = |sign: char| sign.is_ascii_alphanumeric() || "-_.@".contains(sign);
    if !name.starts_with(|first: char| first.is_ascii_alphanumeric())
        || name.len() > NAME_BYTES_MAX
        || !name.chars().all(is_allowed)
    {
        return Err(format!(
            "invalid name {name:?}: use 1 to {NAME_BYTES_MAX} letters, digits and the signs -_.@, and begin with a letter or a digit"
        ));
    }
    Ok(name.to_owned())
}
