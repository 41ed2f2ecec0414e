//! [`RedisPorts`]: adds the listeners for Redis clients to a member.

pub(crate) mod options;

use std::future::pending;

use quorate::Node;
use quorate_net::internal::Exposure;
use quorate_program::Explanation;
use quorate_service::internal::{Jobs, Members, PlannedPort, ServerPort};
use quorate_service::{BoundMember, Configs, MemberOptions, MemberSetup, Placement, Reloader};
use quorate_status_page::PagePassword;

use crate::console;
use crate::member::options::{EngineChoice, StoreOptions};
use crate::protocol::limits::Limits;
use crate::server::passwords::Passwords;
use crate::server::serve;
use crate::state::store::Store;

/// The ports of a member for Redis clients, with their limits and passwords.
pub(crate) struct RedisPorts {
    listen: String,
    tls_listen: Option<String>,
    limits: Limits,
    /// The warnings about limits that were lowered.
    warnings: Vec<String>,
    passwords: Passwords,
}

impl RedisPorts {
    /// Reads the passwords and the credentials. `configure` may change the library's options. An
    /// error names the file and the fault.
    pub(crate) fn load(
        listen: String,
        tls_listen: Option<String>,
        member: MemberOptions,
        store: &StoreOptions,
        configure: impl FnOnce(&mut Configs),
    ) -> Result<(Self, MemberSetup), Explanation> {
        #[cfg(feature = "paxos")]
        if store.lease_drift_ppm.is_some()
            && member.common.engine == Some(EngineChoice::Paxos.into())
        {
            return Err(quorate::StartError::Options {
                field: "lease_drift_ppm",
                problem: "is for engines with a leader, which may hold a lease; leave it out"
                    .into(),
            }
            .into());
        }
        let (limits, warnings) = store.limits.effective();
        let passwords = store.passwords.load()?;
        let mut configs = store.configs(&limits);
        configure(&mut configs);
        // The page uses the same passwords as the port for Redis clients.
        let known = passwords.clone();
        let page_password = PagePassword::verified_by(move |given| known.is_known(given));
        configs.status_page.password = passwords.protect_page().then_some(page_password);
        configs.status_page.password_option = Some("--http-password-file".to_owned());
        let reloader = Reloader::announcing(|message| console::print(message));
        let mut setup = MemberSetup::load(member, configs, reloader)?;
        passwords.add_to(setup.credentials.reloader());
        setup.default_engine = EngineChoice::default().name();
        setup.program = "quorate-kv";
        let mut add = |flag, address, has_tls| {
            let port = PlannedPort {
                flag,
                address,
                exposure: Exposure::of_password(passwords.are_required(), has_tls),
                remedy: "pass client.secret to --requirepass-file",
                reports_itself: false,
            };
            port.add_to(&mut setup)
        };
        let listen = add("--listen", listen, false);
        let tls_listen = tls_listen.map(|address| add("--tls-listen", address, true));
        let ports = Self {
            listen,
            tls_listen,
            limits,
            warnings,
            passwords,
        };
        Ok((ports, setup))
    }

    /// Returns the address for clients without TLS.
    pub(crate) fn address(&self) -> &str {
        &self.listen
    }

    /// Starts the member, and returns once it serves clients. An error states the cause and the
    /// remedy.
    pub(crate) async fn start(
        self,
        mut member: BoundMember,
        members: &mut Members<Store>,
    ) -> Result<Node<Store>, Explanation> {
        let placement = member.placement().await?;
        let id = placement.id;
        for message in &self.warnings {
            console::warn(format_args!("node {id}: {message}"));
        }
        let admin_command = self.admin_command(&member.setup.options, &placement);
        member.setup.configs.status_page.admin_command = Some(admin_command);
        let started = self.start_placed(member, members).await;
        started.map_err(|error| error.with_context(format!("node {id}")))
    }

    async fn start_placed(
        self,
        member: BoundMember,
        members: &mut Members<Store>,
    ) -> Result<Node<Store>, Explanation> {
        let plain = ServerPort::reserve("--listen", &self.listen).await?;
        let tls = member.setup.credentials.client_tls().cloned();
        let encrypted = match self.tls_listen.as_ref().zip(tls) {
            Some((address, tls)) => {
                Some((ServerPort::reserve("--tls-listen", address).await?, tls))
            }
            None => None,
        };
        let has_archive = member.setup.options.archive.is_some();
        let open = |node: &Node<Store>, jobs: &mut Jobs| {
            let plain = plain.listen()?;
            let encrypted = encrypted.map(|(port, tls)| port.listen().map(|it| (it, tls)));
            let encrypted = encrypted.transpose()?;
            jobs.server("the server for Redis clients", |stopping| {
                let (node, stop) = (node.clone(), stopping.wait());
                let clients = serve(plain, encrypted, node, self.limits, self.passwords, stop);
                Ok(async move {
                    let connections = clients.await.map_err(Explanation::new)?;
                    // Clients get the replies to their requests in flight while the node stops. But a
                    // write that is acknowledged from now on might not reach an archive.
                    if !has_archive {
                        tokio::spawn(async move {
                            let _connections = connections;
                            pending::<()>().await;
                        });
                    }
                    Ok(())
                })
            })
        };
        Box::pin(members.start(member, open)).await
    }

    /// Returns the start of the commands that the status page suggests. The reader of the page may
    /// be on another machine.
    fn admin_command(&self, options: &MemberOptions, placement: &Placement) -> String {
        let has_admin_secret = options
            .common
            .client_secrets
            .client_admin_secret_file
            .is_some();
        let (program, address) = match &options.client_listen {
            Some(address) if has_admin_secret => ("quorate", address),
            _ => ("quorate-kv admin", &self.listen),
        };
        format!(
            "{program} --endpoint {}",
            quorate_program::shell_word(&placement.reachable_address(address))
        )
    }
}
