//! [`RedisPorts`]: runs a member with its listeners for Redis clients, on a dedicated thread.

pub(crate) mod options;

use std::io;
use std::thread::{self, JoinHandle};

use quorate::Node;
use quorate_net::internal::Exposure;
use quorate_program::Explanation;
use quorate_service::internal::PlannedPort;
use quorate_service::{
    BoundMember, Configs, MemberOptions, MemberSetup, Placement, Reloader, State,
};
use quorate_status_page::PagePassword;
use tokio::net::{TcpListener, TcpSocket, lookup_host};
use tokio::runtime;
use tokio::sync::{oneshot, watch};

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

/// The progress of a process towards its exit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    Serving,
    /// A signal has arrived. The members still serve while discovery announces the stop.
    Leaving,
    Stopping,
}

/// A handle to a started member.
pub(crate) struct RunningMember {
    pub node: Node<Store>,
    thread: JoinHandle<Result<(), Explanation>>,
}

/// The backlog of `listen`: the number of connections that the system queues until they are
/// accepted.
const LISTEN_BACKLOG: u32 = 1024;

/// Stops all members of the process when dropped, also on a panic. A process that serves no client
/// must exit, so that its supervisor notices.
struct StopOnDrop(watch::Sender<Phase>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.send_replace(Phase::Stopping);
    }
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
    ///
    /// The member follows `phase`. A member that ends sets it to [`Phase::Stopping`], so that a
    /// cluster in a single process stops as a whole.
    pub(crate) async fn start(
        self,
        mut member: BoundMember,
        phase: watch::Sender<Phase>,
    ) -> Result<RunningMember, Explanation> {
        let placement = member.placement().await?;
        let id = placement.id;
        let of_node = move |error: Explanation| error.with_context(format!("node {id}"));
        for message in &self.warnings {
            console::warn(format_args!("node {id}: {message}"));
        }
        let admin_command = self.admin_command(&member.setup.options, &placement);
        member.setup.configs.status_page.admin_command = Some(admin_command);
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| of_node(Explanation::new(error)))?;
        let (serving, served) = oneshot::channel();
        let run = move || {
            let phase = StopOnDrop(phase);
            let outcome = runtime.block_on(self.run(member, serving, &phase.0));
            outcome.map_err(of_node)
        };
        let thread = thread::Builder::new().name(format!("node-{id}")).spawn(run);
        let thread = thread.map_err(|error| of_node(Explanation::new(error)))?;
        match served.await {
            Ok(node) => Ok(RunningMember { node, thread }),
            Err(_) => Err(join(thread).err().unwrap_or_else(|| {
                of_node(Explanation::new(
                    "the member was stopped before it served clients",
                ))
            })),
        }
    }

    /// Starts the node and its listeners, sends the node to `serving`, and serves clients until
    /// `phase` ends that or the node stops.
    async fn run(
        self,
        member: BoundMember,
        serving: oneshot::Sender<Node<Store>>,
        phase: &watch::Sender<Phase>,
    ) -> Result<(), Explanation> {
        let socket = reserve(&self.listen).await?;
        let tls = member.setup.credentials.client_tls().cloned();
        let encrypted = match self.tls_listen.as_ref().zip(tls) {
            Some((address, tls)) => Some((reserve(address).await?, tls)),
            None => None,
        };
        let member = Box::pin(member.start(&State::in_memory(Store::default))).await?;
        let node = member.node().clone();
        let listener = listen(socket)?;
        let encrypted =
            encrypted.map(|(socket, tls)| listen(socket).map(|listener| (listener, tls)));
        let _ = serving.send(node.clone());
        let left = async {
            reached(phase, Phase::Leaving).await;
            member.prepare_stop().await;
        };
        let stopped = async {
            tokio::select! {
                () = left => {}
                () = reached(phase, Phase::Stopping) => {}
                () = member.failed() => {}
            }
        };
        let encrypted = encrypted.transpose()?;
        let clients = serve(
            listener,
            encrypted,
            node,
            self.limits,
            self.passwords,
            stopped,
        );
        // The connections stay open until they have the replies to the requests in flight.
        let _connections = clients.await.map_err(Explanation::new)?;
        member.stop().await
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

/// Waits until `phase` is at least `awaited`.
pub(crate) async fn reached(phase: &watch::Sender<Phase>, awaited: Phase) {
    let _ = phase.subscribe().wait_for(|phase| *phase >= awaited).await;
}

impl RunningMember {
    /// Waits until the member has stopped. Returns the cause if the member failed.
    pub(crate) fn join(self) -> Result<(), Explanation> {
        join(self.thread)
    }
}

fn join(thread: JoinHandle<Result<(), Explanation>>) -> Result<(), Explanation> {
    thread
        .join()
        .unwrap_or_else(|_| Err(Explanation::new("a node's thread has panicked")))
}

/// Binds the address for clients without listening on it, because no client can be served before
/// the node runs.
async fn reserve(address: &str) -> Result<TcpSocket, Explanation> {
    bind(address)
        .await
        .map_err(|error| listen_error(address, &error))
}

/// Listens on a reserved socket. Another listener may have taken the address meanwhile.
fn listen(socket: TcpSocket) -> Result<TcpListener, Explanation> {
    let address = socket.local_addr().map_err(|error| error.to_string())?;
    socket
        .listen(LISTEN_BACKLOG)
        .map_err(|error| listen_error(&address.to_string(), &error))
}

fn listen_error(address: &str, error: &io::Error) -> Explanation {
    match error.kind() {
        io::ErrorKind::AddrInUse => Explanation::new(format!("{address} is in use"))
            .with_remedy("stop the other process, or serve clients elsewhere"),
        _ => format!("cannot serve clients on {address}: {error}").into(),
    }
}

async fn bind(address: &str) -> io::Result<TcpSocket> {
    let address = lookup_host(address)
        .await?
        .next()
        .ok_or(io::ErrorKind::AddrNotAvailable)?;
    let socket = if address.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    // Lets a restarted member bind while old connections are in TIME_WAIT.
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_thread_panic_stops_other_members() {
        let (stop, stopping) = watch::channel(Phase::Serving);
        let ended = thread::spawn(move || {
            let _stopping = StopOnDrop(stop);
            panic!("on purpose");
        });
        assert!(ended.join().is_err());
        assert!(
            *stopping.borrow() == Phase::Stopping,
            "a process that serves nobody must end"
        );
    }
}
