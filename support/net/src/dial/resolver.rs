//! [`Resolver`]: resolves the addresses of peers.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, MutexGuard};
use std::{io, thread};

use async_trait::async_trait;
use quorate_consensus_api::Address;
use quorate_lock::lock;
use tokio::sync::oneshot;

/// Resolves the addresses of peers. The default uses the system resolver (DNS and the hosts file)
/// on `host:port`. A custom resolver may query a service registry instead (`Tcp::with_resolver`).
///
/// A system lookup may take 30 s if no name server responds. The default therefore runs each lookup
/// on its own thread, with at most one lookup per name, so that a lookup delays neither other names
/// nor process exit. A custom resolver should also avoid
/// [`spawn_blocking`](tokio::task::spawn_blocking), because runtime shutdown waits for such tasks.
#[async_trait]
pub trait Resolver: Debug + Send + Sync + 'static {
    /// Returns the socket addresses to dial, best first. They are tried in order, each for 250 ms
    /// at first and longer after failed attempts, up to its share of the connect timeout. Called
    /// before every attempt to connect, within the same timeout; results are not cached.
    ///
    /// # Errors
    /// The cause of the failure. The attempt has then failed, and the dialer retries.
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>>;
}

/// The default resolver, which uses the OS.
#[derive(Debug)]
pub struct SystemResolver;

#[async_trait]
impl Resolver for SystemResolver {
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let address: Address = address
            .parse()
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let address = address.to_string();
        match address.parse() {
            Ok(number) => Ok(vec![number]),
            Err(_) => shared_lookup(address, |name| Ok(name.to_socket_addrs()?.collect())).await,
        }
    }
}

/// The result of a lookup. An [`io::Error`] cannot be cloned for several callers.
type LookupResult = Result<Vec<SocketAddr>, (io::ErrorKind, String)>;

/// The callers that wait for each name being looked up.
type Lookups = BTreeMap<String, Vec<oneshot::Sender<LookupResult>>>;

static LOOKUPS: Mutex<Lookups> = Mutex::new(BTreeMap::new());

/// Looks up `name` on a new thread, or joins the lookup of `name` that is already in progress.
async fn shared_lookup(
    name: String,
    look_up: fn(&str) -> io::Result<Vec<SocketAddr>>,
) -> io::Result<Vec<SocketAddr>> {
    let (sender, result) = oneshot::channel();
    let is_first = {
        let mut lookups = lookups();
        let waiting = lookups.entry(name.clone()).or_default();
        let is_first = waiting.is_empty();
        waiting.retain(|sender| !sender.is_closed());
        waiting.push(sender);
        is_first
    };
    if is_first {
        let looked_up = name.clone();
        let lookup = thread::Builder::new()
            .name("quorate-lookup".to_owned())
            .spawn(move || {
                let found = look_up(&looked_up).map_err(|error| (error.kind(), error.to_string()));
                for waiting in take_waiters(&looked_up) {
                    let _ = waiting.send(found.clone()); // unless the caller has timed out
                }
            });
        if let Err(error) = lookup {
            take_waiters(&name);
            return Err(error);
        }
    }
    match result.await {
        Ok(found) => found.map_err(|(kind, text)| io::Error::new(kind, text)),
        Err(_) => Err(io::Error::other(
            "no thread could be started to look the name up",
        )),
    }
}

/// Removes the finished lookup of `name`, and returns its waiting callers.
fn take_waiters(name: &str) -> Vec<oneshot::Sender<LookupResult>> {
    lookups().remove(name).unwrap_or_default()
}

fn lookups() -> MutexGuard<'static, Lookups> {
    lock(&LOOKUPS)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// Generous timeout, which only a failing test reaches.
    const TIMEOUT: Duration = Duration::from_secs(20);

    /// Blocks `hanging_lookup` while locked, like a name server that does not respond.
    static LOOKUP_GATE: Mutex<()> = Mutex::new(());
    static LOOKUP_COUNT: AtomicUsize = AtomicUsize::new(0);

    fn hanging_lookup(_: &str) -> io::Result<Vec<SocketAddr>> {
        LOOKUP_COUNT.fetch_add(1, Ordering::Relaxed);
        let _gate = lock(&LOOKUP_GATE);
        "127.0.0.1:7"
            .parse()
            .map(|address| vec![address])
            .map_err(io::Error::other)
    }

    #[test]
    fn hanging_lookup_is_shared_and_does_not_block_shutdown() {
        let gate = LOOKUP_GATE.lock().unwrap();
        let (ended, end) = mpsc::channel();
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                for _ in 0..5 {
                    let lookup = shared_lookup("silent".to_owned(), hanging_lookup);
                    tokio::time::timeout(Duration::from_millis(5), lookup)
                        .await
                        .unwrap_err();
                }
            });
            drop(runtime);
            ended.send(()).unwrap();
        });
        end.recv_timeout(TIMEOUT).expect("the runtime ends");
        let waiting = lookups()["silent"].len();
        assert_eq!(waiting, 1, "cancelled callers are pruned, except the last");
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        let found = runtime.block_on(async {
            let mut late = pin!(shared_lookup("silent".to_owned(), hanging_lookup));
            tokio::time::timeout(Duration::ZERO, &mut late)
                .await
                .unwrap_err();
            drop(gate);
            late.await.unwrap()
        });
        assert_eq!(found, [SocketAddr::from(([127, 0, 0, 1], 7))]);
        assert_eq!(
            LOOKUP_COUNT.load(Ordering::Relaxed),
            1,
            "all callers shared one lookup"
        );
    }

    #[tokio::test]
    async fn address_without_port_fails_with_remedy() {
        let error = SystemResolver
            .resolve("node-2")
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.contains("it has no port; write node-2:PORT"),
            "{error}"
        );
        assert_eq!(
            SystemResolver.resolve("tcp://[::1]:7/").await.unwrap(),
            ["[::1]:7".parse().unwrap()]
        );
    }

    #[cfg(target_os = "linux")] // where the first interface is called lo
    #[tokio::test]
    async fn ipv6_scope_resolves_by_interface_name() {
        for written in ["[fe80::1%lo]:7", "fe80::1%lo:7", "[fe80::1%1]:7"] {
            let found = SystemResolver.resolve(written).await.unwrap();
            assert!(
                !found.is_empty() && found.iter().all(|at| at.to_string() == "[fe80::1%1]:7"),
                "{written}: {found:?}"
            );
        }
    }
}
