//! [`MapSnapshot`]: the snapshot of group 0.
//!
//! The service's version follows the map, unless it is 0. So hosts of release 0.1.3 read every
//! snapshot until all hosts can record a version.

use std::io::{self, Read, Write};

use quorate_consensus_api::internal::Canonical;
use quorate_consensus_api::{Failure, SerdeSnapshot, Snapshot};

use crate::map::Map;

/// The state of group 0.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct MapSnapshot {
    pub(super) map: Map,
    pub(super) service_version: u32,
}

impl MapSnapshot {
    pub(super) fn read_from(from: &mut dyn Read) -> Result<Self, Failure> {
        let mut bytes = Vec::new();
        from.read_to_end(&mut bytes)?;
        let (map, service_version) = SerdeSnapshot::read_from(&mut &bytes[..])
            .map(|map| (map, 0))
            .or_else(|_| SerdeSnapshot::read_from(&mut &bytes[..]))?;
        Ok(Self {
            map,
            service_version,
        })
    }
}

impl Snapshot for MapSnapshot {
    fn write_to(self, out: &mut dyn Write) -> io::Result<()> {
        match self.service_version {
            0 => SerdeSnapshot(self.map).write_to(out),
            version => SerdeSnapshot((self.map, version)).write_to(out),
        }
    }

    fn write_canonical(self, out: &mut dyn Write) -> io::Result<()> {
        self.write_compared(out).map(drop)
    }

    fn write_compared(self, out: &mut dyn Write) -> io::Result<Canonical> {
        match self.service_version {
            0 => SerdeSnapshot(self.map).write_compared(out),
            version => SerdeSnapshot((self.map, version)).write_compared(out),
        }
    }
}

#[cfg(test)]
mod tests {
    use quorate_consensus_api::Payload;

    use super::*;
    use crate::map::change::Change;

    /// Logs and snapshots hold these bytes.
    #[test]
    fn service_version_matches_stored_bytes() {
        for (service_version, stored) in [(0, &b"\0\0\0\0\0"[..]), (7, b"\0\0\0\0\0\x07")] {
            let snapshot = || MapSnapshot {
                map: Map::default(),
                service_version,
            };
            let mut written = Vec::new();
            snapshot().write_to(&mut written).unwrap();
            assert_eq!(written, stored);
            assert_eq!(MapSnapshot::read_from(&mut &*stored).unwrap(), snapshot());
        }
        assert_eq!(Change::BeginAt(7).into_bytes().unwrap(), b"\x0e\x07"[..]);
        assert_eq!(Change::Finalize(7).into_bytes().unwrap(), b"\x0f\x07"[..]);
    }
}
