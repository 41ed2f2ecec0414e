//! [`Fault`]: the faults of processes, clocks and the network, which apply to every system.

use anyhow::{Context, Result};
use clap::ValueEnum;
use quorate_network::Link;
use quorate_testkit::Random;

use crate::cluster::{CLIENT_HOST, NemesisCluster, host};

/// The sizes of a jump of the wall clock, in seconds. The limits for a clock's error are 10 s and 1
/// day.
const CLOCK_JUMPS: [i64; 4] = [5, 30, 3600, 3 * 86_400];

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Fault {
    /// SIGKILL for a member.
    Kill,
    /// SIGKILL for all members at once.
    KillAll,
    /// SIGTERM for a member, which must exit with the status 0.
    Terminate,
    /// SIGSTOP for a member.
    Pause,
    /// All packets between a member and the other members are lost. Clients still reach every
    /// member.
    Isolate,
    /// The packets from a member to the other members are lost, or the packets in the opposite
    /// direction.
    OneWayCut,
    /// The packets between two members are lost. Both members reach all other members.
    PartialCut,
    /// The packets from a member to the clients are lost. The member still gets their requests.
    ResponseCut,
    /// The wall clock of a member jumps forward or back.
    ClockJump,
}

impl Fault {
    /// Injects the fault at the member `victim`, calls `hold`, and ends the fault. Returns false if
    /// the fault had no effect.
    pub(crate) fn inject(
        self,
        cluster: &NemesisCluster,
        victim: u64,
        random: &mut Random,
        hold: impl FnOnce() -> Result<()>,
    ) -> Result<bool> {
        let others = cluster.others(victim);
        let outbound = others.iter().map(|other| (host(victim), host(*other)));
        let inbound = outbound.clone().map(|(from, to)| (to, from));
        match self {
            Self::Kill | Self::KillAll | Self::Terminate => {
                let victims = if self == Self::KillAll {
                    cluster.members()
                } else {
                    vec![victim]
                };
                let was_running = if self == Self::Terminate {
                    cluster.terminate(victim)?
                } else {
                    cluster.kill(&victims)?
                };
                hold()?;
                victims.into_iter().try_for_each(|id| cluster.start(id))?;
                Ok(was_running)
            }
            Self::Pause => {
                let paused = cluster.signal(victim, "-STOP");
                hold()?;
                cluster.signal(victim, "-CONT");
                Ok(paused.is_some())
            }
            Self::Isolate => cut(cluster, outbound.chain(inbound), hold),
            Self::OneWayCut if random.one_in(2) => cut(cluster, outbound, hold),
            Self::OneWayCut => cut(cluster, inbound, hold),
            Self::PartialCut => {
                let other = host(
                    *random
                        .pick(&others)
                        .context("the cluster has only one member")?,
                );
                cut(
                    cluster,
                    [(host(victim), other), (other, host(victim))],
                    hold,
                )
            }
            Self::ResponseCut => cut(cluster, [(host(victim), CLIENT_HOST)], hold),
            Self::ClockJump => {
                let size = CLOCK_JUMPS[random.below(CLOCK_JUMPS.len() as u64) as usize];
                let offset = if random.one_in(2) { size } else { -size };
                cluster.announce(format_args!(
                    "the clock of member {victim} jumps by {offset:+} s"
                ));
                cluster.set_clock(victim, offset)?;
                let has_jumped =
                    cluster.measure_clock(victim)?.abs_diff(offset) < size.unsigned_abs() / 2;
                hold()?;
                cluster.set_clock(victim, 0)?;
                Ok(has_jumped)
            }
        }
    }
}

/// Drops all packets on these links while `hold` runs. Returns false if no packet was sent on them.
fn cut(
    cluster: &NemesisCluster,
    links: impl IntoIterator<Item = (usize, usize)>,
    hold: impl FnOnce() -> Result<()>,
) -> Result<bool> {
    let network = &cluster.network;
    let links = Vec::from_iter(links);
    let sent_bytes = || {
        links
            .iter()
            .map(|(from, to)| network.sent_bytes(*from, *to))
            .sum::<u64>()
    };
    let names: Vec<_> = links
        .iter()
        .map(|(from, to)| (network.address(*from), network.address(*to)))
        .collect();
    cluster.log(format_args!("cut from, to: {names:?}"));
    links
        .iter()
        .for_each(|(from, to)| network.set_one_way(*from, *to, Link::CUT));
    let before = sent_bytes();
    let held = hold();
    let has_dropped = sent_bytes() > before;
    network.set_all(Link::default());
    held.map(|()| has_dropped)
}
