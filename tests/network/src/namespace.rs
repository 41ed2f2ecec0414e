//! [`Namespace`]: the network namespace, TUN device and address of a host.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::path::Path;
use std::process::{self, Command};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tappers::Tun;

/// The MTU of the devices. Jumbo frames, as in data centres, reduce the processor time of the
/// forwarding.
pub(crate) const PACKET_BYTES_MAX: usize = 9000;
/// The directory in which `ip netns` keeps the names of namespaces.
const DIRECTORY: &str = "/var/run/netns";
/// The start of a namespace's name. The ID of the owning process and a serial number follow.
const PREFIX: &str = "quorate-network-";

/// The network namespace of a host. Dropping the value deletes the namespace.
pub(crate) struct Namespace {
    name: String,
    host: usize,
}

impl Namespace {
    /// Creates the namespace of `host`, and returns it with its only device besides loopback.
    pub(crate) fn create(host: usize) -> io::Result<(Self, Tun)> {
        static SERIAL: AtomicU64 = AtomicU64::new(0);
        let mut device =
            Tun::new().map_err(|error| unsupported("cannot create a TUN device", &error))?;
        device.set_nonblocking(true)?;
        let name = format!("{PREFIX}{}-{}", process::id(), SERIAL.fetch_add(1, Relaxed));
        // The name can exist already, if an ended process had the same ID.
        delete(&name);
        ip(&format!("netns add {name}"))
            .map_err(|error| unsupported("cannot create a namespace", &error))?;
        let namespace = Self { name, host };
        let name = &namespace.name;
        let address = namespace.address();
        let device_name = device.name()?.name();
        ip(&format!(
            "link set {} netns {name} name eth0",
            device_name.display()
        ))?;
        ip(&format!("-n {name} address add {address}/24 dev eth0"))?;
        ip(&format!(
            "-n {name} link set eth0 mtu {PACKET_BYTES_MAX} txqueuelen 10000 up"
        ))?;
        ip(&format!("-n {name} link set lo up"))?;
        Ok((namespace, device))
    }

    pub(crate) const fn address(&self) -> Ipv4Addr {
        Ipv4Addr::new(10, 77, 0, self.host as u8 + 1)
    }

    pub(crate) fn command(&self, program: &OsStr) -> Command {
        let mut command = Command::new("nsenter");
        command
            .arg(format!("--net={DIRECTORY}/{}", self.name))
            .arg("--")
            .arg(program);
        command
    }

    /// Moves the calling thread into the namespace.
    pub(crate) fn enter(&self) -> io::Result<()> {
        let file = File::open(Path::new(DIRECTORY).join(&self.name))?;
        Ok(move_into_link_name_space(
            file.as_fd(),
            Some(LinkNameSpaceType::Network),
        )?)
    }
}

impl Drop for Namespace {
    fn drop(&mut self) {
        delete(&self.name);
    }
}

/// Returns the index of the host that would have `address`.
pub(crate) fn host_of(address: Ipv4Addr) -> Option<usize> {
    let [10, 77, 0, last] = address.octets() else {
        return None;
    };
    usize::from(last).checked_sub(1)
}

/// Deletes the namespaces of this crate whose owning process has ended.
pub(crate) fn delete_stale() {
    let entries = fs::read_dir(DIRECTORY).into_iter().flatten().flatten();
    for name in entries.filter_map(|entry| entry.file_name().into_string().ok()) {
        if owner(&name).is_some_and(|process| !Path::new(&format!("/proc/{process}")).exists()) {
            delete(&name);
        }
    }
}

/// Returns the ID of the process that owns the namespace `name`, if this crate has created the
/// namespace.
fn owner(name: &str) -> Option<u32> {
    let (process, serial) = name.strip_prefix(PREFIX)?.split_once('-')?;
    serial.parse::<u64>().ok().and(process.parse().ok())
}

fn delete(name: &str) {
    if Path::new(DIRECTORY).join(name).exists() {
        // After a failure, the next process deletes the namespace as stale.
        let _ = ip(&format!("netns delete {name}"));
    }
}

/// Runs `ip` with the space-separated `arguments`.
fn ip(arguments: &str) -> io::Result<()> {
    let failure =
        |cause: &str| io::Error::other(format!("`ip {arguments}` failed: {}", cause.trim()));
    let output = Command::new("ip").args(arguments.split(' ')).output();
    let output = output.map_err(|error| failure(&error.to_string()))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(failure(&String::from_utf8_lossy(&output.stderr)))
    }
}

fn unsupported(what: &str, cause: &io::Error) -> io::Error {
    let remedy = "run as root, on a system with /dev/net/tun and iproute2";
    io::Error::new(
        ErrorKind::Unsupported,
        format!("the emulated network {what} ({cause}): {remedy}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_namespace_has_no_owner() {
        assert_eq!(owner("quorate-network-12-3"), Some(12));
        for name in [
            "blue-12-3",
            "quorate-network-12",
            "quorate-network-12-a",
            "quorate-network-a-3",
        ] {
            assert_eq!(owner(name), None, "{name}");
        }
    }
}
