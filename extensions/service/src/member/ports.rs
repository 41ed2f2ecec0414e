//! A check that the options of a process name different ports.

use std::net::SocketAddr;

use quorate_program::Explanation;
use tokio::net::lookup_host;

/// Fails if two of the `listeners` cannot both be open. Each listener is an option and its address.
/// The error names both options.
pub(crate) async fn check_distinct(
    listeners: impl IntoIterator<Item = (&str, String)>,
) -> Result<(), Explanation> {
    let mut seen: Vec<(&str, SocketAddr)> = Vec::new();
    for (option, address) in listeners {
        // The listener itself reports an address that does not resolve.
        let Some(address) = lookup_host(address)
            .await
            .ok()
            .and_then(|mut found| found.next())
        else {
            continue;
        };
        if let Some((other, taken)) = seen.iter().find(|(_, taken)| overlap(*taken, address)) {
            return Err(Explanation::new(format!(
                "{option} {address} and {other} {taken} use the same port"
            ))
            .with_remedy("give each option its own port"));
        }
        seen.push((option, address));
    }
    Ok(())
}

fn overlap(first: SocketAddr, second: SocketAddr) -> bool {
    // Other systems permit a specific address beside a wildcard.
    let covers = |wide: SocketAddr, other: SocketAddr| {
        cfg!(target_os = "linux")
            && wide.ip().is_unspecified()
            && (wide.is_ipv6() || other.is_ipv4())
    };
    first.port() == second.port()
        && first.port() != 0
        && (first.ip() == second.ip() || covers(first, second) || covers(second, first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn listeners_conflict_only_on_same_port_and_address() {
        let check = async |listen: &str, http: &str| {
            check_distinct([("--listen", listen.to_owned()), ("--http", http.to_owned())]).await
        };
        let error = check("127.0.0.1:6379", "127.0.0.1:6379").await.unwrap_err();
        assert!(
            error
                .cause
                .starts_with("--http 127.0.0.1:6379 and --listen 127.0.0.1:6379"),
            "{error}"
        );
        for wildcard in ["0.0.0.0:6379", "[::]:6379"] {
            assert_eq!(
                check(wildcard, "127.0.0.1:6379").await.is_err(),
                cfg!(target_os = "linux")
            );
        }
        for (listen, http) in [
            ("127.0.0.1:1", "127.0.0.2:1"),
            ("0.0.0.0:0", "0.0.0.0:0"),
            ("0.0.0.0:1", "[::1]:1"),
        ] {
            assert_eq!(check(listen, http).await, Ok(()));
        }
    }
}
