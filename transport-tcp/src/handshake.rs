//! The handshake: a hello in each direction, or a hello and a refusal, in one round trip. With a
//! shared secret the Noise handshake follows in a second round trip, with the hellos as its
//! prologue.

use std::sync::Arc;

use bytes::Bytes;
use quorate_consensus_api::{Frame, Incarnation, NodeId, StoreId};
use quorate_net::internal::Grant;
use quorate_net::noise::{self, Initiator, Session};
use quorate_net::{ByteStream, Secret, Side, Socket};
use tokio::io::AsyncWriteExt;

use crate::caller::Caller;
use crate::close_reason::CloseReason;
use crate::decoder::Decoder;
use crate::frame::{FrameEncoder, FrameError, Kind};
use crate::hello::{Agreement, HANDSHAKE_BYTES_MAX, Hello, Purpose, SecretUse};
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
    /// Lasts while this node accepts the credentials of the connection. On the dialling side, they
    /// must also be its current credentials.
    pub(crate) grant: Grant,
}

impl Handshake {
    /// Runs the dialling side of the handshake. Returns the socket for all further frames.
    pub(crate) async fn connect(
        socket: Socket<ByteStream>,
        registry: &Registry,
        peer: NodeId,
        purpose: Purpose,
    ) -> Result<(Socket<ByteStream>, Self), CloseReason> {
        let me = registry.identity.node;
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
        if let Some(secret) = agreed_secret(registry, peer, agreement)? {
            let key = secret.proving_key();
            let is_authentic = if agreement.secret_use == SecretUse::Noise {
                let (initiator, request) = Initiator::start(&key, &[&sent, &received])?;
                peer_io.send_proof(&request).await?;
                peer_io.session = initiator.finish(&peer_io.receive(Kind::Proof).await?);
                peer_io.session.is_some()
            } else {
                let proof = key.proof(Side::Caller, &sent, &received);
                peer_io.send_proof(&proof).await?;
                let proof = peer_io.receive(Kind::Proof).await?;
                key.is_proof(&proof, Side::Called, &sent, &received)
            };
            if !is_authentic {
                return Err(Refusal::WrongSecret { me, peer }.into());
            }
            peer_io.grant = Grant::while_current(secret, key);
        }
        peer_io.finish(registry, &peer_hello, agreement)
    }

    /// Runs the accepting side of the handshake. Returns the socket for all further frames, and the
    /// peer's process. A refusal is sent to the peer and reported to the node.
    pub(crate) async fn accept(
        socket: Socket<ByteStream>,
        source: Caller,
        registry: &Registry,
    ) -> Result<(Socket<ByteStream>, Self, Arc<PeerProcess>), CloseReason> {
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
            Ok((agreement, process)) => {
                let (socket, handshake) = peer_io.finish(registry, &peer_hello, agreement)?;
                Ok((socket, handshake, process))
            }
        }
    }

    /// Checks the peer's hello, responds with this node's hello, and authenticates the peer if both
    /// have a secret.
    async fn accept_hello(
        peer_io: &mut HandshakeIo,
        registry: &Registry,
        received: &Bytes,
        peer_hello: &Hello,
        source: Caller,
    ) -> Result<(Agreement, Arc<PeerProcess>), CloseReason> {
        let me = registry.identity.node;
        let peer = peer_hello.from;
        registry
            .security
            .check_caller(&peer_io.socket, &registry.identity, peer)?;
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
        // A caller that must prove the secret is admitted only after its proof.
        let Some(secret) = agreed_secret(registry, peer, agreement)? else {
            let process = registry.admit_process(peer_hello, source).await?;
            peer_io.send(Kind::Hello, sent).await?;
            return Ok((agreement, process));
        };
        peer_io.send(Kind::Hello, sent.clone()).await?;
        let proof = peer_io.receive(Kind::Proof).await?;
        let wrong_secret = Refusal::WrongSecret { me, peer };
        let response = if agreement.secret_use == SecretUse::Noise {
            let accepted = noise::respond(secret, &[received, &sent], &proof)?;
            let accepted = accepted.ok_or(wrong_secret)?;
            peer_io.session = Some(accepted.session);
            peer_io.grant = Grant::while_accepted(secret, accepted.key);
            accepted.response.to_vec()
        } else {
            let key = secret.verify(&proof, received, &sent).ok_or(wrong_secret)?;
            peer_io.grant = Grant::while_accepted(secret, key.clone());
            key.proof(Side::Called, received, &sent).to_vec()
        };
        let process = registry.admit_process(peer_hello, source).await?;
        peer_io.send_proof(&response).await?;
        Ok((agreement, process))
    }
}

/// Returns the secret that the connection with `peer` uses, if any.
fn agreed_secret(
    registry: &Registry,
    peer: NodeId,
    agreement: Agreement,
) -> Result<Option<&Secret>, Refusal> {
    let security = &registry.security;
    match agreement.secret_use {
        SecretUse::None => Ok(None),
        SecretUse::Macs if security.old_members.are_refused() => {
            let me = registry.identity.node;
            Err(Refusal::OldHandshake { me, peer })
        }
        SecretUse::Macs | SecretUse::Noise => Ok(security.secret.as_ref()),
    }
}

/// One side of a handshake in progress.
struct HandshakeIo {
    socket: Socket<ByteStream>,
    encoder: FrameEncoder,
    decoder: Decoder,
    /// The keys for the frames after the handshake.
    session: Option<Session>,
    /// The grant of the secret.
    grant: Grant,
}

impl HandshakeIo {
    fn new(socket: Socket<ByteStream>) -> Self {
        Self {
            socket,
            encoder: FrameEncoder::new(),
            decoder: Decoder::new(HANDSHAKE_BYTES_MAX),
            session: None,
            grant: Grant::default(),
        }
    }

    async fn send_proof(&mut self, proof: &[u8]) -> Result<(), CloseReason> {
        self.send(Kind::Proof, Bytes::copy_from_slice(proof)).await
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
            if self.decoder.fill(&mut self.socket).await? == 0 {
                return Err(CloseReason::Closed);
            }
        }
    }

    /// Finishes the handshake: switches the socket, the encoder and the decoder to the negotiated
    /// parameters.
    fn finish(
        self,
        registry: &Registry,
        peer_hello: &Hello,
        agreement: Agreement,
    ) -> Result<(Socket<ByteStream>, Handshake), CloseReason> {
        let Self {
            mut socket,
            mut encoder,
            mut decoder,
            session,
            mut grant,
        } = self;
        if agreement.secret_use == SecretUse::Macs {
            grant = grant.and(registry.security.old_members.grant());
        }
        if let Some(session) = session {
            // The decoder would take these unencrypted bytes for frames of the peer.
            if decoder.has_partial_frame() {
                return Err(FrameError::Malformed { what: "proof" }.into());
            }
            socket = socket.encrypted(session);
        }
        encoder.agree(agreement.version);
        decoder.agree(agreement.version, agreement.frame_bytes_max);
        let handshake = Handshake {
            peer: peer_hello.from,
            incarnation: peer_hello.incarnation,
            store: peer_hello.store,
            purpose: peer_hello.purpose,
            agreement,
            encoder,
            decoder,
            grant: grant.and(Grant::attached_to(socket.get_ref())),
        };
        Ok((socket, handshake))
    }
}
