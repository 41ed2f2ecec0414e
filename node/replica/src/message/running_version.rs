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
    /// `None` from release 0.1.3.
    pub(crate) program: Option<ProgramDigests>,
}

wire!(RunningVersion { version, schema, core_max, program as NoneIfMissing });

/// The checksums by which members find that they run different programs.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct ProgramDigests {
    /// The digest of the service schema, or 0 if that is unknown.
    pub(crate) service: u32,
    /// The digest of the executable, or 0 if the schema of the commands is complete.
    pub(crate) executable: u32,
}

wire!(ProgramDigests {
    service,
    executable
});

/// The encoding of an optional last field, which is present if any bytes remain.
struct NoneIfMissing;

impl<T: Wire> Encoding<Option<T>> for NoneIfMissing {
    fn put(field: &Option<T>, out: &mut BytesMut) {
        if let Some(field) = field {
            field.put(out);
        }
    }

    fn take(from: &mut Bytes) -> Result<Option<T>, MessageError> {
        Ok(T::take(from).ok())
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
            program: None,
        };
        let bytes = hex("01000000 07000000 09000000 02000000");
        assert_eq!(running.attachment().into_bytes(), bytes);
        let longer = hex("01000000 07000000 09000000 02000000 ff");
        assert_eq!(RunningVersion::decode(longer.into()), Some(running));
        let with_service = RunningVersion {
            program: Some(ProgramDigests {
                service: 5,
                executable: 6,
            }),
            ..running
        };
        let longer = hex("01000000 07000000 09000000 02000000 05000000 06000000");
        assert_eq!(with_service.attachment().into_bytes(), longer);
        assert_eq!(RunningVersion::decode(longer.into()), Some(with_service));
        for len in 0..bytes.len() {
            assert_eq!(RunningVersion::decode(bytes.slice(..len).into()), None);
        }
    }
}
