//! Name resolution for seeds, and detection of this machine's advertised address.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use quorate_consensus_api::Address;
use tokio::net::lookup_host;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::diagnosis::other_ip_version;
use crate::driver::Command;
use crate::error::DiscoveryError;

/// Interval between DNS lookups of a seed, or of the advertised address.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for the name resolution that determines this machine's own address.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between warnings while this machine's own address is unknown.
const WARN_INTERVAL: Duration = Duration::from_secs(5);
/// Delay between attempts to determine this machine's own address.
const RESOLVE_BACKOFF: Duration = Duration::from_millis(200);

/// Returns the seeds normalized, sorted and deduplicated. An item may be a comma-separated list, as
/// in an environment variable.
pub(crate) fn seeds(
    given: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<Vec<String>, DiscoveryError> {
    let mut seeds = Vec::new();
    for list in given {
        for seed in list
            .as_ref()
            .split(',')
            .map(str::trim)
            .filter(|seed| !seed.is_empty())
        {
            seeds.push(Address::to_dial(seed)?.to_string());
        }
    }
    seeds.sort();
    seeds.dedup();
    if seeds.is_empty() {
        return Err(DiscoveryError(
            "no seeds are given; name the addresses of some machines of the cluster".into(),
        ));
    }
    Ok(seeds)
}

/// Returns the address at which other machines reach a socket bound to `local`, both resolved and
/// as the `host:port` to advertise.
pub(crate) async fn advertised_address(
    local: SocketAddr,
    advertised: Option<&str>,
    seeds: &[String],
) -> Result<(SocketAddr, String), DiscoveryError> {
    let advertised = advertised
        .map(Address::to_dial)
        .transpose()?
        .map(|address| address.to_string());
    let deadline = Instant::now() + RESOLVE_TIMEOUT;
    let mut warn_at = Instant::now() + WARN_INTERVAL;
    loop {
        let endpoint = match &advertised {
            Some(address) => resolve_own(address, local, seeds).await,
            None if !local.ip().is_unspecified() => Some(local),
            None => ip_towards(seeds, local)
                .await
                .map(|ip| SocketAddr::new(ip, local.port())),
        };
        if let Some(endpoint) = endpoint {
            return Ok((
                endpoint,
                advertised.unwrap_or_else(|| Address::from(endpoint).to_string()),
            ));
        }
        if advertised.is_none() && all_have_other_ip_version(seeds, local).await {
            return Err(DiscoveryError(other_ip_version(seeds, local)));
        }
        let problem = match &advertised {
            Some(address) => {
                format!(
                    "cannot resolve the advertised address {address} or a seed; advertise an address that resolves"
                )
            }
            None => format!(
                "cannot determine the address of this machine, because it has no route to the seeds ({}); correct the seeds, or \
                 advertise an address",
                seeds.join(", ")
            ),
        };
        if Instant::now() > deadline {
            return Err(DiscoveryError(problem));
        }
        if Instant::now() >= warn_at {
            warn_at += 2 * WARN_INTERVAL;
            tracing::warn!("discovery retries: {problem}");
        }
        sleep(RESOLVE_BACKOFF).await;
    }
}

/// Resolves the `host:port` that this machine advertises.
async fn resolve_own(address: &str, local: SocketAddr, seeds: &[String]) -> Option<SocketAddr> {
    let resolved = *resolve(address, local).await.first()?;
    // On Debian, a host's own name resolves locally to a loopback address, which other machines
    // cannot use.
    if resolved.ip().is_loopback() && !local.ip().is_loopback() {
        let ip = ip_towards(seeds, local).await?;
        return Some(SocketAddr::new(ip, resolved.port()));
    }
    Some(resolved)
}

/// Adds the tasks that keep resolving the `advertised` address and the `seeds`.
pub(crate) fn watch(
    tasks: &mut JoinSet<()>,
    advertised: Option<String>,
    seeds: Vec<String>,
    local: SocketAddr,
    commands: &mpsc::Sender<Command>,
) {
    if let Some(address) = advertised {
        tasks.spawn(watch_own(address, local, seeds.clone(), commands.clone()));
    }
    for (seed, name) in seeds.into_iter().enumerate() {
        tasks.spawn(watch_seed(seed, name, local, commands.clone()));
    }
}

/// Resolves this machine's advertised `address` periodically, and sends the result to the driver.
/// At the start of a pod, DNS may still have the address of the previous pod of that name.
async fn watch_own(
    address: String,
    local: SocketAddr,
    seeds: Vec<String>,
    commands: mpsc::Sender<Command>,
) {
    loop {
        sleep(RESOLVE_INTERVAL).await;
        if let Some(endpoint) = resolve_own(&address, local, &seeds).await
            && commands.send(Command::Endpoint(endpoint)).await.is_err()
        {
            return;
        }
    }
}

async fn all_have_other_ip_version(seeds: &[String], local: SocketAddr) -> bool {
    for seed in seeds {
        if !has_other_ip_version(&lookup(seed).await, local) {
            return false;
        }
    }
    true
}

/// Returns true if a name has addresses, but a socket bound to `local` can send to none of them.
fn has_other_ip_version(found: &[SocketAddr], local: SocketAddr) -> bool {
    !found.is_empty() && usable(found.to_vec(), local).is_empty()
}

/// Returns the local IP address of the route to a seed. Sends no packet.
async fn ip_towards(seeds: &[String], local: SocketAddr) -> Option<IpAddr> {
    let mut found: Vec<IpAddr> = Vec::new();
    let mut are_all_known = true;
    for seed in seeds {
        let addresses = resolve(seed, local).await;
        are_all_known &= !addresses.is_empty();
        for seed in addresses {
            let socket = quorate_net::bind_udp((local.ip(), 0)).await.ok()?;
            // Connecting a UDP socket only selects the route.
            if socket.connect(seed).await.is_ok()
                && let Ok(own) = socket.local_addr()
            {
                found.push(own.ip());
            }
        }
    }
    // A host's own name may resolve to loopback, and may be the only name that resolves yet. Accept
    // loopback only once all seeds resolve.
    let ip = found
        .into_iter()
        .map(|ip| ip.to_canonical())
        .min_by_key(IpAddr::is_loopback)?;
    if ip.is_loopback() && !are_all_known {
        return None;
    }
    Some(ip)
}

async fn lookup(address: &str) -> Vec<SocketAddr> {
    lookup_host(address).await.into_iter().flatten().collect()
}

/// Resolves `host:port` to the addresses that a socket bound to `local` can send to.
async fn resolve(address: &str, local: SocketAddr) -> Vec<SocketAddr> {
    usable(lookup(address).await, local)
}

/// Returns the addresses that a socket bound to `local` can send to. Returns a single address
/// family, so that a dual-stack machine does not count twice.
fn usable(mut found: Vec<SocketAddr>, local: SocketAddr) -> Vec<SocketAddr> {
    // A socket at `[::]` also sends over IPv4.
    if local.is_ipv4() || !local.ip().is_unspecified() || found.iter().any(SocketAddr::is_ipv6) {
        found.retain(|it| it.is_ipv4() == local.is_ipv4());
    }
    found.sort();
    found.dedup();
    found
}

/// Resolves a seed periodically, and sends its addresses to the driver whenever they change.
async fn watch_seed(seed: usize, name: String, local: SocketAddr, commands: mpsc::Sender<Command>) {
    let mut known = Vec::new();
    loop {
        let found = lookup(&name).await;
        if has_other_ip_version(&found, local)
            && commands
                .send(Command::OtherIpVersion { seed })
                .await
                .is_err()
        {
            return;
        }
        let addresses = usable(found, local);
        if !addresses.is_empty() && addresses != known {
            known.clone_from(&addresses);
            if commands
                .send(Command::Seed { seed, addresses })
                .await
                .is_err()
            {
                return;
            }
        }
        sleep(if known.is_empty() {
            RESOLVE_INTERVAL / 2
        } else {
            RESOLVE_INTERVAL
        })
        .await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_split_normalized_and_deduplicated() {
        assert_eq!(
            seeds([" b:7000, a:7000,", "tcp://a:7000"]).unwrap(),
            ["a:7000", "b:7000"]
        );
        assert!(seeds([" "]).unwrap_err().to_string().contains("no seeds"));
        assert!(
            seeds(["10.0.0.1"])
                .unwrap_err()
                .to_string()
                .contains("port")
        );
    }

    #[tokio::test]
    async fn ip_towards_with_unresolved_seed_rejects_loopback() {
        // The second seed is IPv6, so an IPv4 socket treats it as unresolved.
        let seeds = ["127.0.0.1:7000", "[::1]:7000"].map(str::to_owned);
        assert_eq!(ip_towards(&seeds, ([0; 4], 7001).into()).await, None);
    }

    #[tokio::test]
    async fn ipv4_wildcard_with_ipv6_seeds_fails_with_remedy() {
        let error = advertised_address(([0; 4], 7001).into(), None, &["[::1]:7000".to_owned()])
            .await
            .unwrap_err();
        assert!(
            error.0.contains("cannot reach [::1]:7000 over IPv4") && error.0.contains("[::]:7001"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn wildcard_listener_advertises_ip_of_route_to_seeds() {
        let reached =
            advertised_address(([0; 4], 7001).into(), None, &["localhost:7000".to_owned()]).await;
        assert_eq!(reached.unwrap().1, "127.0.0.1:7001");
    }
}
