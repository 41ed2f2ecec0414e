//! [`Relay`]: a UDP proxy between the machines that drops 10 % of the datagrams.

use std::collections::BTreeMap;
use std::sync::Arc;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::net::UdpSocket;
use tokio::runtime::{Builder, Runtime};

use crate::Failure;

const LOSS: f64 = 0.1;

/// The ports of a machine: the machine listens on `private`, and advertises `public`, where the
/// relay listens.
#[derive(Clone, Copy)]
pub(crate) struct Ports {
    pub(crate) private: u16,
    pub(crate) public: u16,
}

/// A running relay, which stops when it is dropped.
pub(crate) struct Relay {
    _runtime: Runtime,
}

impl Relay {
    pub(crate) fn start(machines: &[Ports], seed: u64) -> Result<Self, Failure> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .enable_io()
            .build()?;
        let bind = |it: &Ports| {
            Ok((
                it.private,
                runtime.block_on(UdpSocket::bind(("127.0.0.1", it.public)))?,
            ))
        };
        let sockets = Arc::new(
            machines
                .iter()
                .map(bind)
                .collect::<Result<BTreeMap<_, _>, Failure>>()?,
        );
        for (at, machine) in (0..).zip(machines) {
            runtime.spawn(forward_to(
                machine.private,
                sockets.clone(),
                StdRng::seed_from_u64(seed << 16 | at),
            ));
        }
        Ok(Self { _runtime: runtime })
    }
}

/// Forwards datagrams to the port `private`. Each datagram is sent from its sender's public port,
/// so that replies also pass through the relay.
async fn forward_to(private: u16, sockets: Arc<BTreeMap<u16, UdpSocket>>, mut rng: StdRng) {
    let mut buffer = vec![0; 1 << 16];
    loop {
        if let Ok((len, from)) = sockets[&private].recv_from(&mut buffer).await
            && let Some(sender) = sockets.get(&from.port())
            && !rng.random_bool(LOSS)
        {
            let _ = sender.send_to(&buffer[..len], ("127.0.0.1", private)).await;
        }
    }
}
