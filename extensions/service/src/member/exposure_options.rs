//! [`ExposureOptions`]: the exceptions to the rule of all ports.

use clap::Args;
use quorate_net::internal::PortRule;

/// The flags that make an exception to the protection of the ports.
#[derive(Clone, Copy, Default, Debug, Args)]
#[command(next_help_heading = "Exceptions to the protection of ports")]
#[non_exhaustive]
pub struct ExposureOptions {
    /// Serves other machines also on ports that have no credential. Anybody who reaches such a port
    /// can read or change all data. The log and the status name these ports.
    #[arg(long)]
    pub insecure: bool,
    /// Lets other machines send passwords without TLS, for example from a proxy that terminates
    /// TLS. Clients must still authenticate.
    #[arg(long)]
    pub plaintext_passwords: bool,
}

impl ExposureOptions {
    pub(super) const fn rule(self) -> PortRule {
        PortRule {
            insecure: self.insecure,
            plaintext_passwords: self.plaintext_passwords,
        }
    }
}
