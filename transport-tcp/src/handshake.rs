//! The handshake: a hello in each direction, or a hello and a refusal, in one round trip. With a
//! shared secret a proof in each direction follows, in a second round trip.

use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{Frame, Incarnation, NodeId, StoreId};
use quorate_net::{ByteStream, Key, Side, Socket};
use tokio::io::AsyncWriteExt;

use crate::caller::Caller;
use crate::close_reason::CloseReason;
use crate::decoder::Decoder;
use crate::frame::{FrameEncoder, FrameError, Kind};
use crate::hello::{Agreement, HANDSHAKE_BYTES_MAX, Hello, Purpose};
use crate::peer_processes::PeerProcess;
use crate::refusal::{Refusal, decode_refusal};
use crate::registry::Registry;

/// The result of a successful handshake.
#[derive(Debug)]
pub(crate) struct Handshake {
    pub(crate) peer: NodeId,
    pub(crate) incarnation: Incarnation,
    pub(crate) store: StoreId,
    pub(crate) purpose: Purpose,
    pub(crate) agreement: Agreement,
    pub(crate) encoder: FrameEncoder,
    pub(crate) decoder: Decoder,
}

impl Handshake {
    /// Runs the dialling side of the handshake. `key` proves the shared secret, if a secret is
    /// configured.
    pub(crate) async fn connect(
        socket: &mut Socket<ByteStream>,
        registry: &Registry,
        peer: NodeId,
        purpose: Purpose,
        key: Option<&Key>,
    ) -> Result<Self, CloseReason> {
        let local_hello = registry.hello(peer, purpose)?;
        let mut peer_io = HandshakeIo::new(socket);
        let sent: Bytes = local_hello.encode().into();
        peer_io.send(Kind::Hello, sent.clone()).await?;
        let received = peer_io.receive(Kind::Hello).await?;
        let peer_hello = Hello::decode(&received)?;
        if peer_hello.from != local_hello.to || peer_hello.purpose != local_hello.purpose {
            return Err(FrameError::Malformed { what: "answer" }.into());
        }
        let agreement = peer_hello.agree(&local_hello)?;
        if agreement.proofs
            && let Some(key) = key
        {
            let proof = key.proof(Side::Caller, &sent, &received);
            peer_io
                .send(Kind::Proof, Bytes::copy_from_slice(&proof))
                .await?;
            let proof = peer_io.receive(Kind::Proof).await?;
            if !key.is_proof(&proof, Side::Called, &sent, &received) {
                return Err(Refusal::WrongSecret {
                    me: local_hello.from,
                    peer,
                }
                .into());
            }
        }
        Ok(peer_io.finish(&peer_hello, agreement))
    }

    /// Runs the accepting side of the handshake, and also returns the peer's process. A refusal is
    /// sent to the peer and reported to the node.
    pub(crate) async fn accept(
        socket: &mut Socket<ByteStream>,
        source: Caller,
        registry: &Registry,
    ) -> Result<(Self, Arc<PeerProcess>), CloseReason> {
        let mut peer_io = HandshakeIo::new(socket);
        let received = peer_io.receive(Kind::Hello).await?;
        let peer_hello = Hello::decode(&received)?;
        match Self::accept_hello(&mut peer_io, registry, &received, &peer_hello, source).await {
            Err(CloseReason::Refused(refusal)) => {
                let code = refusal.code();
                let reason = refusal.to_string();
                // Refusing a clone must not change the status of the connection to the original.
                if matches!(refusal, Refusal::ClonedDisk { .. }) {
                    registry.report_refusal(peer_hello.from, code, &reason);
                } else {
                    registry.record_refusal(peer_hello.from, code, &reason);
                }
                peer_io.send(Kind::Refusal, refusal.encode().into()).await?;
                peer_io.socket.shutdown().await?;
                Err(refusal.into())
            }
            Err(close_reason) => Err(close_reason),
            Ok((agreement, process)) => Ok((peer_io.finish(&peer_hello, agreement), process)),
        }
    }

    /// Checks the peer's hello, responds with this node's hello, and exchanges proofs if a secret
    /// is configured.
    async fn accept_hello(
        peer_io: &mut HandshakeIo<'_>,
        registry: &Registry,
        received: &Bytes,
        peer_hello: &Hello,
        source: Caller,
    ) -> Result<(Agreement, Arc<PeerProcess>), CloseReason> {
        let me = registry.identity.node;
        let peer = peer_hello.from;
        registry
            .security
            .check_caller(peer_io.socket, &registry.identity, peer)?;
        let local_hello = registry.hello(peer, peer_hello.purpose)?;
        let agreement = peer_hello
            .agree(&local_hello)
            .map_err(|refusal| match refusal {
                Refusal::SameNode { node } => {
                    let called = Caller(
                        peer_io
                            .socket
                            .get_ref()
                            .as_tcp()
                            .and_then(|tcp| tcp.local_addr().ok()),
                    );
                    Refusal::OwnId {
                        node,
                        called,
                        caller: source.listening_on(peer_hello.port),
                    }
                }
                refusal => refusal,
            })?;
        let sent: Bytes = local_hello.encode().into();
        let secret = if agreement.proofs {
            registry.security.secret.as_ref()
        } else {
            None
        };
        // A caller that must prove the secret is admitted only after its proof.
        let Some(secret) = secret else {
            let process = registry.admit_process(peer_hello, source).await?;
            peer_io.send(Kind::Hello, sent).await?;
            return Ok((agreement, process));
        };
        peer_io.send(Kind::Hello, sent.clone()).await?;
        let proof = peer_io.receive(Kind::Proof).await?;
        let Some(key) = secret.verify(&proof, received, &sent) else {
            return Err(Refusal::WrongSecret { me, peer }.into());
        };
        let process = registry.admit_process(peer_hello, source).await?;
        let proof = key.proof(Side::Called, received, &sent);
        peer_io
            .send(Kind::Proof, Bytes::copy_from_slice(&proof))
            .await?;
        Ok((agreement, process))
    }
}

/// One side of a handshake in progress.
struct HandshakeIo<'a> {
    socket: &'a mut Socket<ByteStream>,
    encoder: FrameEncoder,
    decoder: Decoder,
}

impl<'a> HandshakeIo<'a> {
    fn new(socket: &'a mut Socket<ByteStream>) -> Self {
        Self {
            socket,
            encoder: FrameEncoder::new(),
            decoder: Decoder::new(HANDSHAKE_BYTES_MAX),
        }
    }

    async fn send(&mut self, kind: Kind, payload: Bytes) -> Result<(), CloseReason> {
        self.socket
            .write_all(&self.encoder.encode_frame(kind, payload))
            .await?;
        Ok(self.socket.flush().await?)
    }

    /// Reads the payload of the next frame, which must be of this kind, or a refusal.
    async fn receive(&mut self, awaited: Kind) -> Result<Bytes, CloseReason> {
        match self.next().await? {
            (kind, frame) if kind == awaited => Ok(frame.head),
            (Kind::Refusal, frame) => {
                let (code, reason) = decode_refusal(&frame.head)?;
                Err(CloseReason::RefusedByPeer { code, reason })
            }
            (kind, _) => Err(FrameError::Unexpected { kind }.into()),
        }
    }

    async fn next(&mut self) -> Result<(Kind, Frame), CloseReason> {
        loop {
            if let Some(frame) = self.decoder.next()? {
                return Ok(frame);
            }
            if self.decoder.fill(self.socket).await? == 0 {
                return Err(CloseReason::Closed);
            }
        }
    }

    /// Finishes the handshake: switches encoder and decoder to the negotiated parameters.
    fn finish(self, peer_hello: &Hello, agreement: Agreement) -> Handshake {
        let Self {
            mut encoder,
            mut decoder,
            ..
        } = self;
        encoder.agree(agreement.version);
        decoder.agree(agreement.version, agreement.frame_bytes_max);
        Handshake {
            peer: peer_hello.from,
            incarnation: peer_hello.incarnation,
            store: peer_hello.store,
            purpose: peer_hello.purpose,
            agreement,
            encoder,
            decoder,
        }
    }
}
