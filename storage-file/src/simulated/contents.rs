//! Content of a simulated file: current bytes, durable bytes, and the effect of a crash.

use std::collections::BTreeMap;

use quorate_consensus_api::Prng;

const SECTOR_BYTES: usize = 512;

/// Content of a simulated file. Reads see `current`, and `durable` survives any crash.
#[derive(Clone, Default)]
pub(super) struct Contents {
    pub(super) current: Vec<u8>,
    pub(super) durable: Vec<u8>,
    /// Versions of each sector written since the last sync.
    pub(super) unsynced: BTreeMap<usize, Vec<Vec<u8>>>,
    /// Total number of bytes ever written.
    pub(super) written: u64,
}

/// Truncates `bytes` or pads it with zeros. In unoptimized builds `Vec::resize` works byte by byte,
/// and would take half of a test's time.
fn resize(bytes: &mut Vec<u8>, len: usize) {
    bytes.truncate(len);
    bytes.extend_from_slice(&vec![0; len - bytes.len()]);
}

impl Contents {
    /// Creates a file with durable content.
    pub(super) fn durable(bytes: &[u8]) -> Self {
        Self {
            current: bytes.to_vec(),
            durable: bytes.to_vec(),
            ..Self::default()
        }
    }

    pub(super) fn write(&mut self, bytes: &[u8], offset: usize) {
        let end = offset + bytes.len();
        self.written += bytes.len() as u64;
        if self.current.len() < end {
            resize(&mut self.current, end);
        }
        self.current[offset..end].copy_from_slice(bytes);
        for sector in offset / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            let start = sector * SECTOR_BYTES;
            let version =
                self.current[start..self.current.len().min(start + SECTOR_BYTES)].to_vec();
            self.unsynced.entry(sector).or_default().push(version);
        }
    }

    pub(super) fn set_len(&mut self, len: usize) {
        resize(&mut self.current, len);
    }

    pub(super) fn sync(&mut self) {
        let len = self.current.len();
        resize(&mut self.durable, len);
        for sector in std::mem::take(&mut self.unsynced).into_keys() {
            let start = sector * SECTOR_BYTES;
            let end = len.min((sector + 1) * SECTOR_BYTES);
            if start < end {
                self.durable[start..end].copy_from_slice(&self.current[start..end]);
            }
        }
    }

    /// Keeps a random subset of the unsynced sectors, and either the old or the new length.
    pub(super) fn crash(&mut self, prng: &mut Prng) {
        let mut len = self.durable.len();
        if len != self.current.len() && prng.roll().is_multiple_of(2) {
            len = self.current.len();
        }
        resize(&mut self.durable, len);
        // Keep all sectors, none, or each at random. Independent draws alone would make the two
        // extremes too rare.
        let mode = prng.roll() % 4;
        for (sector, versions) in std::mem::take(&mut self.unsynced) {
            let start = sector * SECTOR_BYTES;
            let survives = mode == 0 || (mode > 1 && prng.roll().is_multiple_of(2));
            if survives && start < len {
                let version_index = if mode == 0 {
                    versions.len() - 1
                } else {
                    prng.roll() as usize % versions.len()
                };
                let version = &versions[version_index];
                let end = len.min(start + version.len());
                self.durable[start..end].copy_from_slice(&version[..end - start]);
            }
        }
        self.current.clone_from(&self.durable);
    }
}
