//! [`Wires`]: what goes from one member to another goes through a proxy, so that a member can be cut off without the help of
//! the system.

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};

use crate::processes::MEMBERS;
use tests::proxy::{Fault, Wire};

pub(crate) struct Wires {
    /// From one member to another.
    between: BTreeMap<(u64, u64), Wire>,
    _runtime: Runtime,
}

impl Wires {
    /// Wires between members that listen at the port that this says.
    pub(crate) fn new(peer_port: impl Fn(u64) -> u16) -> Self {
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().expect("a runtime");
        let wire = |from: u64, to: u64| {
            let _within = runtime.enter();
            ((from, to), Wire::to(([127, 0, 0, 1], peer_port(to)).into()))
        };
        let between = MEMBERS.iter().flat_map(|from| MEMBERS.map(|to| wire(*from, to))).collect();
        Self { between, _runtime: runtime }
    }

    pub(crate) fn port(&self, from: u64, to: u64) -> u16 {
        self.between[&(from, to)].address().port()
    }

    /// For so long nothing gets to this member or away from it. As on any network, what was sent meanwhile comes late.
    pub(crate) fn cut_off(&self, id: u64, time: Duration) {
        let its_own = self.between.iter().filter(|((from, to), _)| *from == id || *to == id);
        let its_own: Vec<_> = its_own.map(|(_, wire)| wire).collect();
        its_own.iter().for_each(|wire| wire.set(Fault::Delay(time)));
        sleep(time);
        its_own.iter().for_each(|wire| wire.set(Fault::None));
    }
}
