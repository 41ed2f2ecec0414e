//! [`EmulatedCluster`]: three processes on an emulated network, and the measurements on them.

use std::net::SocketAddr;
use std::time::Duration;

use quorate::engine::Engine;
use quorate_network::{Link, Network};
use serde::de::DeserializeOwned;
use tempfile::TempDir;

use benches::Failure;
use benches::clients::{Figures, Load};
use benches::member::{Member, Request};
use benches::write_set::WriteSet;

pub(crate) const MEMBERS: usize = 3;
const ROUND_TRIP: Duration = Duration::from_millis(1);
/// Writes per second of each surviving member during a fault. The gap is at least the 2 ms between
/// two writes. The failing member has twice that rate, and so is the busiest member.
const SURVIVOR_RATE: u32 = 500;

/// The members at which the writes enter.
#[derive(Clone, Copy)]
pub(crate) enum Writers {
    /// The leader, or the first member of a leaderless engine.
    One,
    /// All members, with equal shares of the load.
    All,
}

/// The failure of the leader, or of the first member of a leaderless engine.
#[derive(Clone, Copy)]
pub(crate) enum Fault {
    /// The process gets SIGKILL, so its host closes its connections.
    Kill,
    /// All packets from and to the member are lost.
    Isolation,
}

/// Creates a network with a host for each member.
pub(crate) fn network() -> std::io::Result<Network> {
    let network = Network::new(MEMBERS)?;
    network.set_all(Link::with_round_trip(ROUND_TRIP));
    Ok(network)
}

/// A running cluster with new logs. The member with the ID 1 has the index 0, and runs on host 0.
pub(crate) struct EmulatedCluster {
    members: Vec<Member>,
    /// The index of the leader.
    leader: usize,
    network: Network,
    _directory: TempDir,
}

impl EmulatedCluster {
    /// Starts the members, and waits until each member has acknowledged a write.
    pub(crate) fn start<E: Engine>() -> Result<Self, Failure> {
        let network = network()?;
        let directory = tempfile::tempdir()?;
        let addresses = (0..MEMBERS).map(|host| SocketAddr::from((network.address(host), 7000)));
        let peers: Vec<_> = (1..).zip(addresses).collect();
        let mut members = Vec::new();
        for (host, (id, _)) in peers.iter().enumerate() {
            let log = directory.path().join(id.to_string());
            members.push(network.run_on(host, || Member::start::<E>(*id, &log, &peers))??);
        }
        ask_all::<()>(&mut members, Request::WaitUntilReady)?;
        Ok(Self {
            leader: members[0].leader()?.0 as usize - 1,
            members,
            network,
            _directory: directory,
        })
    }

    /// Runs `load` for `time`. Returns the sum of the writers' rates, and the highest of their
    /// latencies. Fails if a write fails, or if no write succeeds.
    pub(crate) fn measure(
        &mut self,
        writers: Writers,
        load: Load,
        time: Duration,
    ) -> Result<Figures, Failure> {
        let members = match writers {
            Writers::One => &mut self.members[self.leader..=self.leader],
            Writers::All => &mut self.members[..],
        };
        let share = match load {
            Load::Clients(clients) => Load::Clients(clients / members.len()),
            Load::Rate(rate) => Load::Rate(rate / members.len() as u32),
        };
        let all: Vec<Figures> = ask_all(members, Request::Measure(share, time))?;
        if let Some(error) = all.iter().find_map(|it| it.error.as_ref()) {
            return Err(format!("a write failed under the load {load:?}: {error}").into());
        }
        let per_second = all.iter().map(|it| it.per_second).sum();
        if per_second == 0.0 {
            return Err(format!("no write succeeded under the load {load:?}").into());
        }
        self.check_leader()?;
        Ok(Figures {
            per_second,
            p50_ms: all.iter().map(|it| it.p50_ms).fold(0.0, f64::max),
            p99_ms: all.iter().map(|it| it.p99_ms).fold(0.0, f64::max),
            error: None,
        })
    }

    /// Injects `fault` under load, and writes for half of `time` after the writes have resumed.
    /// Returns the longest time without an acknowledgement at a surviving member.
    ///
    /// Fails if a survivor lacks a write that any member has ever acknowledged.
    pub(crate) fn gap(mut self, fault: Fault, time: Duration) -> Result<Duration, Failure> {
        for (index, member) in self.members.iter_mut().enumerate() {
            let factor = if index == self.leader { 2 } else { 1 };
            member.send(Request::StartWriting(factor * SURVIVOR_RATE, time / 5))?;
        }
        self.members.iter_mut().try_for_each(Member::receive)?;
        self.check_leader()?;
        let mut failing = self.members.remove(self.leader);
        let finish = Request::FinishWriting(time / 2);
        let mut acknowledged: Vec<WriteSet> = Vec::new();
        let gaps: Vec<Duration> = match fault {
            Fault::Kill => {
                acknowledged.push(failing.ask(Request::Halt)?);
                drop(failing);
                ask_all(&mut self.members, finish)?
            }
            Fault::Isolation => {
                self.network.isolate(self.leader);
                let gaps = ask_all(&mut self.members, finish)?;
                acknowledged.push(failing.ask(Request::Acknowledged)?);
                gaps
            }
        };
        acknowledged.extend(ask_all(&mut self.members, Request::Acknowledged)?);
        for applied in ask_all::<WriteSet>(&mut self.members, Request::Applied)? {
            let missing = |writes: &WriteSet| writes.count_missing_from(&applied);
            let lost: u32 = acknowledged.iter().map(missing).sum();
            if lost > 0 {
                return Err(format!("a surviving member lacks {lost} acknowledged writes").into());
            }
        }
        Ok(gaps.into_iter().max().unwrap_or_default())
    }

    /// Fails if the leader has changed, because the figures would then be those of a follower.
    fn check_leader(&mut self) -> Result<(), Failure> {
        if self.members[self.leader].leader()?.0 as usize - 1 == self.leader {
            Ok(())
        } else {
            Err("the leader has changed without a fault: run on an idle machine".into())
        }
    }
}

/// Lets all `members` execute `request` at once, and returns their responses.
fn ask_all<T: DeserializeOwned>(
    members: &mut [Member],
    request: Request,
) -> Result<Vec<T>, Failure> {
    members.iter_mut().try_for_each(|it| it.send(request))?;
    members.iter_mut().map(Member::receive).collect()
}
