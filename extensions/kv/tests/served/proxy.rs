//! [`Proxies`]: a TCP proxy for each pair of members, so that a test can partition a member without privileges.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::processes::MEMBERS;
use tests::proxy::{Fault, Wire};

pub(crate) struct Proxies {
    /// The proxies, by source and destination member.
    between: BTreeMap<(u64, u64), Wire>,
    _runtime: Runtime,
}

impl Proxies {
    /// Starts the proxies. `peer_port` returns the port on which a member listens.
    pub(crate) fn new(peer_port: impl Fn(u64) -> u16) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let wire = |from: u64, to: u64| {
            let _runtime_guard = runtime.enter();
            ((from, to), Wire::to(([127, 0, 0, 1], peer_port(to)).into()))
        };
        let between = MEMBERS.iter().flat_map(|from| MEMBERS.map(|to| wire(*from, to))).collect();
        Self { between, _runtime: runtime }
    }

    pub(crate) fn port(&self, from: u64, to: u64) -> u16 {
        self.between[&(from, to)].address().port()
    }

    /// Delays all traffic from and to member `id`, and blocks for `time`. As on a real network, the delayed data arrives afterwards.
    pub(crate) fn partition(&self, id: u64, time: Duration) {
        let affected = self.between.iter().filter(|((from, to), _)| *from == id || *to == id);
        let affected: Vec<_> = affected.map(|(_, wire)| wire).collect();
        affected.iter().for_each(|wire| wire.set(Fault::Delay(time)));
        sleep(time);
        affected.iter().for_each(|wire| wire.set(Fault::None));
    }
}
