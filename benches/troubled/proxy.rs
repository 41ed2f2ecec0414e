//! TCP proxies that inject network faults. Each runs on its own threads.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

/// The fault that a proxy injects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The proxy closes each connection after [`FLAP_INTERVAL`].
    Flapping,
    /// The proxy accepts connections, discards all data, and never responds.
    Blackhole,
}

/// Lifetime of a flapping connection.
const FLAP_INTERVAL: Duration = Duration::from_millis(300);

/// Starts a proxy to the address `to`, and returns the proxy's address. The proxy injects `fault` once `faults_enabled` is set.
pub(crate) fn start(
    to: SocketAddr,
    fault: Fault,
    faults_enabled: &Arc<AtomicBool>,
) -> std::io::Result<SocketAddr> {
    let faults_enabled = Arc::clone(faults_enabled);
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let at = listener.local_addr()?;
    thread::spawn(move || {
        for inbound in listener.incoming().flatten() {
            let faults_enabled = Arc::clone(&faults_enabled);
            thread::spawn(move || match fault {
                Fault::Blackhole if faults_enabled.load(Ordering::Relaxed) => discard(inbound),
                _ => forward(inbound, to, &faults_enabled),
            });
        }
    });
    Ok(at)
}

/// Reads and discards data until the connection closes.
fn discard(mut inbound: TcpStream) {
    let mut bytes = [0; 4096];
    while matches!(inbound.read(&mut bytes), Ok(1..)) {}
}

/// Forwards bytes in both directions. Closes both connections [`FLAP_INTERVAL`] after it finds `faults_enabled` set.
fn forward(inbound: TcpStream, to: SocketAddr, faults_enabled: &AtomicBool) {
    let Ok(outbound) = TcpStream::connect(to) else { return };
    let ends =
        [(&inbound, &outbound), (&outbound, &inbound)].map(|(from, to)| (from.try_clone(), to.try_clone()));
    for (from, to) in ends {
        let (Ok(mut from), Ok(mut to)) = (from, to) else { return };
        thread::spawn(move || {
            let mut bytes = [0; 16 << 10];
            while let Ok(read @ 1..) = from.read(&mut bytes) {
                if to.write_all(&bytes[..read]).is_err() {
                    break;
                }
            }
        });
    }
    while !faults_enabled.load(Ordering::Relaxed) {
        thread::sleep(FLAP_INTERVAL / 10);
    }
    thread::sleep(FLAP_INTERVAL);
    let _ = (inbound.shutdown(Shutdown::Both), outbound.shutdown(Shutdown::Both));
}
