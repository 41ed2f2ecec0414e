//! [`RunningVersion`]: the version that a member runs, which may be above the version that it
//! offers for an agreement.

use bytes::{Bytes, BytesMut};
use quorate_consensus_api::internal::Encoding;
use quorate_consensus_api::{MessageError, Wire, wire};

use crate::cluster_version::ClusterVersion;
use crate::message::attachment::Attachment;

/// The attachment of a [`Version`](super::peer_message::PeerMessage::Version) message.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RunningVersion {
    pub(crate) version: ClusterVersion,
    /// The digest of the grammar of the commands, or 0 if that is unknown.
    pub(crate) schema: u32,
    /// The highest level of quorate that the member supports.
    pub(crate) core_max: u32,
    /// The digest of the program's service schema, or 0 if that is unknown.
    pub(crate) service: u32,
}

wire!(RunningVersion { version, schema, core_max, service as ZeroIfMissing });

/// A number that release 0.1.3 does not send.
struct ZeroIfMissing;

impl Encoding<u32> for ZeroIfMissing {
    fn put(number: &u32, out: &mut BytesMut) {
        if *number != 0 {
            number.put(out);
        }
    }

    fn take(from: &mut Bytes) -> Result<u32, MessageError> {
        Ok(u32::take(from).unwrap_or_default())
    }
}

impl RunningVersion {
    pub(crate) fn attachment(self) -> Attachment {
        let mut out = BytesMut::new();
        self.put(&mut out);
        out.freeze().into()
    }

    /// Returns the content of `attachment`, if it has any. Later releases may append bytes.
    pub(crate) fn decode(attachment: Attachment) -> Option<Self> {
        Self::take(&mut attachment.into_bytes()).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::hex;

    #[test]
    fn running_version_matches_golden_bytes_and_rejects_truncation() {
        let running = RunningVersion {
            version: ClusterVersion {
                core: 1,
                machine: 7,
            },
            schema: 9,
            core_max: 2,
            service: 0,
        };
        let bytes = hex("01000000 07000000 09000000 02000000");
        assert_eq!(running.attachment().into_bytes(), bytes);
        let longer = hex("01000000 07000000 09000000 02000000 ff");
        assert_eq!(RunningVersion::decode(longer.into()), Some(running));
        let with_service = RunningVersion {
            service: 5,
            ..running
        };
        let longer = hex("01000000 07000000 09000000 02000000 05000000");
        assert_eq!(with_service.attachment().into_bytes(), longer);
        assert_eq!(RunningVersion::decode(longer.into()), Some(with_service));
        for len in 0..bytes.len() {
            assert_eq!(RunningVersion::decode(bytes.slice(..len).into()), None);
        }
    }
}
