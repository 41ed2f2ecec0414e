//! [`Resolver`]: resolves the addresses of peers.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

use async_trait::async_trait;
use consensus_api::Address;
use tokio::sync::oneshot;

/// Resolves the addresses of peers. The default asks the system: `host:port`, a name or an IP address, with DNS and the hosts file. Your
/// own may ask a service registry instead ([`Tcp::with_resolver`](crate::Tcp::with_resolver)).
///
/// The system may take half a minute for a name when no name server answers. So each lookup runs in a thread of its own, one per name at
/// a time. It delays neither other names nor the end of the process. Your own resolver should do the same, and not use
/// [`spawn_blocking`](tokio::task::spawn_blocking): a runtime does not end before such tasks do.
#[async_trait]
pub trait Resolver: Debug + Send + Sync + 'static {
    /// The socket addresses to dial, best first. Each is tried in turn, for a quarter of a second at first and longer after failed
    /// attempts, up to its share of [`Options::dial_wait_max`](crate::Options::dial_wait_max). Called again before every attempt to
    /// connect, within the same timeout; so an answer is used for one connection only.
    ///
    /// # Errors
    /// The cause of the failure. The attempt has then failed, and the dialer retries.
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>>;
}

#[derive(Debug)]
pub(crate) struct System;

#[async_trait]
impl Resolver for System {
    async fn resolve(&self, address: &str) -> io::Result<Vec<SocketAddr>> {
        let address: Address =
            address.parse().map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let address = address.to_string();
        match address.parse() {
            Ok(number) => Ok(vec![number]),
            Err(_) => ask(address, |name| Ok(name.to_socket_addrs()?.collect())).await,
        }
    }
}

/// The result of a lookup. An [`io::Error`] cannot be cloned for several callers.
type Answer = Result<Vec<SocketAddr>, (io::ErrorKind, String)>;

/// The callers that wait for each name being looked up.
type Lookups = BTreeMap<String, Vec<oneshot::Sender<Answer>>>;

static LOOKUPS: Mutex<Lookups> = Mutex::new(BTreeMap::new());

/// Looks a name up in a thread of its own, or joins the lookup of that name already under way.
async fn ask(name: String, look_up: fn(&str) -> io::Result<Vec<SocketAddr>>) -> io::Result<Vec<SocketAddr>> {
    let (sender, answer) = oneshot::channel();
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
        let lookup = thread::Builder::new().name("quorate-lookup".to_owned()).spawn(move || {
            let found = look_up(&looked_up).map_err(|error| (error.kind(), error.to_string()));
            for waiting in take(&looked_up) {
                let _ = waiting.send(found.clone()); // unless the caller has timed out
            }
        });
        if let Err(error) = lookup {
            take(&name);
            return Err(error);
        }
    }
    match answer.await {
        Ok(found) => found.map_err(|(kind, words)| io::Error::new(kind, words)),
        Err(_) => Err(io::Error::other("no thread could be started to look the name up")),
    }
}

/// Removes a name, whose lookup has ended, and returns its callers.
fn take(name: &str) -> Vec<oneshot::Sender<Answer>> {
    lookups().remove(name).unwrap_or_default()
}

fn lookups() -> MutexGuard<'static, Lookups> {
    // A panic cannot leave the state half-changed, so poisoning is ignored.
    LOOKUPS.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    /// More than a busy machine needs; only a failing test waits for it.
    const PATIENCE: Duration = Duration::from_secs(20);

    /// A name server that answers once the lock is released.
    static LET_GO: Mutex<()> = Mutex::new(());
    static LOOKUP_COUNT: AtomicUsize = AtomicUsize::new(0);

    fn silent(_: &str) -> io::Result<Vec<SocketAddr>> {
        LOOKUP_COUNT.fetch_add(1, Ordering::Relaxed);
        let _let_go = LET_GO.lock().unwrap_or_else(PoisonError::into_inner);
        "127.0.0.1:7".parse().map(|address| vec![address]).map_err(io::Error::other)
    }

    #[test]
    fn a_name_server_that_does_not_answer_holds_up_no_end() {
        let held = LET_GO.lock().unwrap();
        let (ended, end) = mpsc::channel();
        thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                for _ in 0..5 {
                    let asked = ask("silent".to_owned(), silent);
                    tokio::time::timeout(Duration::from_millis(5), asked).await.unwrap_err();
                }
            });
            drop(runtime);
            ended.send(()).unwrap();
        });
        end.recv_timeout(PATIENCE).expect("the runtime ends");
        let waiting = lookups()["silent"].len();
        assert_eq!(waiting, 1, "of the callers that have gone, only the last is still there");
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let found = runtime.block_on(async {
            let mut late = pin!(ask("silent".to_owned(), silent));
            tokio::time::timeout(Duration::ZERO, &mut late).await.unwrap_err();
            drop(held);
            late.await.unwrap()
        });
        assert_eq!(found, [SocketAddr::from(([127, 0, 0, 1], 7))]);
        assert_eq!(LOOKUP_COUNT.load(Ordering::Relaxed), 1, "all have waited for one lookup");
    }

    #[tokio::test]
    async fn an_address_that_is_none_says_so() {
        let error = System.resolve("node-2").await.unwrap_err().to_string();
        assert!(error.contains("it has no port; write node-2:PORT"), "{error}");
        assert_eq!(System.resolve("tcp://[::1]:7/").await.unwrap(), ["[::1]:7".parse().unwrap()]);
    }

    #[cfg(target_os = "linux")] // where the first interface is called lo
    #[tokio::test]
    async fn an_interface_is_found_by_its_name() {
        for written in ["[fe80::1%lo]:7", "fe80::1%lo:7", "[fe80::1%1]:7"] {
            let found = System.resolve(written).await.unwrap();
            assert!(
                !found.is_empty() && found.iter().all(|at| at.to_string() == "[fe80::1%1]:7"),
                "{written}: {found:?}"
            );
        }
    }
}
