//! [`Forwarder`]: the thread that carries packets between the TUN devices of the hosts.

use std::io::{self, PipeReader, PipeWriter};
use std::net::Ipv4Addr;
use std::num::NonZeroU64;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::thread::{gettid, set_current_timer_slack};
use tappers::Tun;

use crate::link::Queue;
use crate::namespace::{PACKET_BYTES_MAX, host_of};

/// Maximum number of packets that are read from a device before the other devices and the queues
/// are served.
const BATCH_PACKETS_MAX: usize = 64;

/// The queues of all links, indexed by the sending host and then by the receiving host.
type Queues = Vec<Vec<Queue>>;

/// The handle of the forwarding thread. Dropping it stops the thread and removes the devices.
pub(crate) struct Forwarder {
    queues: Arc<Mutex<Queues>>,
    /// The thread, and the pipe whose closing stops it.
    running: Option<(JoinHandle<()>, PipeWriter)>,
    is_real_time: bool,
}

impl Forwarder {
    pub(crate) fn start(devices: Vec<Tun>) -> io::Result<Self> {
        let queues_of_host = |_| devices.iter().map(|_| Queue::default()).collect();
        let queues = Arc::new(Mutex::new(devices.iter().map(queues_of_host).collect()));
        let (stopped, stop) = io::pipe()?;
        let (report_id, id) = mpsc::channel();
        let shared = queues.clone();
        let thread = thread::Builder::new()
            .name("network".to_owned())
            .spawn(move || {
                // By default, the kernel may end a wait 50 µs late.
                let _ = set_current_timer_slack(Some(NonZeroU64::MIN));
                let _ = report_id.send(gettid().as_raw_nonzero());
                if let Err(error) = forward(&devices, &shared, &stopped) {
                    eprintln!("the emulated network has stopped forwarding: {error}");
                }
            })?;
        let id = id.recv().map_err(io::Error::other)?.to_string();
        let chrt = Command::new("chrt")
            .args(["--fifo", "--pid", "1", &id])
            .output();
        let is_real_time = chrt.is_ok_and(|output| output.status.success());
        Ok(Self {
            queues,
            running: Some((thread, stop)),
            is_real_time,
        })
    }

    pub(crate) fn queues(&self) -> MutexGuard<'_, Queues> {
        lock(&self.queues)
    }

    pub(crate) const fn is_real_time(&self) -> bool {
        self.is_real_time
    }
}

impl Drop for Forwarder {
    fn drop(&mut self) {
        if let Some((thread, stop)) = self.running.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}

fn lock(queues: &Mutex<Queues>) -> MutexGuard<'_, Queues> {
    queues.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Forwards packets until the other end of `stopped` is closed.
fn forward(devices: &[Tun], queues: &Mutex<Queues>, stopped: &PipeReader) -> io::Result<()> {
    let mut inputs: Vec<_> = devices
        .iter()
        .map(|device| PollFd::new(device, PollFlags::IN))
        .collect();
    inputs.push(PollFd::new(stopped, PollFlags::IN));
    let mut buffer = vec![0; PACKET_BYTES_MAX];
    let mut random = Random(0);
    while inputs[devices.len()].revents().is_empty() {
        let mut queues = lock(queues);
        for (from, device) in devices.iter().enumerate() {
            if !inputs[from].revents().is_empty() {
                receive(device, &mut queues[from], &mut buffer, &mut random)?;
            }
        }
        let next_arrival = deliver(devices, &mut queues);
        drop(queues);
        let wait = next_arrival.map(|arrival| arrival.saturating_duration_since(Instant::now()));
        match poll(
            &mut inputs,
            wait.and_then(|wait| Timespec::try_from(wait).ok()).as_ref(),
        ) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Moves the packets that a host has sent into `queues`, which is indexed by the receiving host.
fn receive(
    device: &Tun,
    queues: &mut [Queue],
    buffer: &mut [u8],
    random: &mut Random,
) -> io::Result<()> {
    for _ in 0..BATCH_PACKETS_MAX {
        let packet = match device.recv(buffer) {
            Ok(length) => &buffer[..length],
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) => return Err(error),
        };
        if let Some(queue) = destination(packet)
            .and_then(host_of)
            .and_then(|to| queues.get_mut(to))
        {
            queue.push(packet, Instant::now(), random.next());
        }
    }
    Ok(())
}

/// Returns the destination address of `packet`, if it is an IPv4 packet.
fn destination(packet: &[u8]) -> Option<Ipv4Addr> {
    let [version_and_length, .., a, b, c, d] = *packet.first_chunk::<20>()?;
    (version_and_length >> 4 == 4).then(|| Ipv4Addr::new(a, b, c, d))
}

/// Passes the packets that have arrived to their hosts, and returns the time of the next arrival.
fn deliver(devices: &[Tun], queues: &mut Queues) -> Option<Instant> {
    let now = Instant::now();
    for (queue, device) in queues
        .iter_mut()
        .flat_map(|of_host| of_host.iter_mut().zip(devices))
    {
        while let Some(packet) = queue.pop(now) {
            // A packet that the host does not accept is lost.
            let _ = device.send(&packet);
        }
    }
    queues
        .iter()
        .flatten()
        .filter_map(Queue::next_arrival)
        .min()
}

/// A linear congruential generator with Knuth's constants. Every network draws the same sequence.
struct Random(u64);

impl Random {
    /// Returns a number in `0.0..1.0`.
    fn next(&mut self) -> f64 {
        self.0 = self
            .0
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        f64::from((self.0 >> 32) as u32) / (f64::from(u32::MAX) + 1.0)
    }
}
