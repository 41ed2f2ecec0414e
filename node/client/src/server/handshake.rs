//! The server side of the handshake. [`wire`](crate::protocol::wire) specifies the bytes.
//!
//! With a secret, the Noise handshake follows both sides' first messages, which each hold a fresh
//! nonce.

use std::io;

use bytes::Buf;
use quorate_consensus_api::GroupId;
use quorate_net::internal::Grant;
use quorate_net::noise::{Accepted, MESSAGE_BYTES};
use quorate_net::{ByteStream, Key, PROOF_BYTES, Side, Socket};
use tokio::io::AsyncReadExt;

use crate::protocol::keepalive::disable_user_timeout;
use crate::protocol::no_group;
use crate::protocol::permission::Permission;
use crate::protocol::stream::write_flushed;
use crate::protocol::wire::{
    CHALLENGE, Destination, EXTENSION_MAGIC, GROUP_MAGIC, MAGIC, NOISE_MARK, NOISE_REQUEST,
    NOISE_RESPONSE, NONCE_BYTES, PROOF, PROVING_MAGIC, REFUSED, REJECTED, WELCOME, nonce,
};
use crate::server::access::ClientAccess;

/// The refusal when the listener has no connection permit left.
pub(crate) const FULL: &str =
    "the member has reached its limit of clients; try another member, or try later";
/// The refusal of a client without a credential, over plain TCP. "It" is the member.
const ASKS_FOR_SECRET: &str = "it asks for a secret, and the client has none";
/// The refusal of a client without a credential, over TLS. "It" is the member.
const ASKS_FOR_PROOF: &str =
    "it asks for a secret or a certificate; give the client a credential that it accepts";
/// The refusal of a proof that matches no secret. The member also logs it.
const WRONG_SECRET: &str =
    "this member does not accept the client's secret; give both the same secret";
/// The refusal of a client with the handshake of release 0.1.3. The member also logs it.
const OLD_HANDSHAKE: &str = "the client runs quorate 0.1.3, whose secret encrypts nothing, and this member refuses that; upgrade the client";
/// Logged for a client that begins a TLS handshake. "It" is the client.
const UNEXPECTED_TLS: &str =
    "it uses TLS, and this port has no certificate; use TLS on both sides or on neither";
/// Logged for a client without a credential. "It" is the client.
const NO_CREDENTIAL: &str =
    "it has no credential; give it a secret or certificate that this member accepts";
/// The remedy for a client that names another cluster.
const CORRECT_CLUSTER: &str = "correct the name or the address";
/// Logged for a client that sends an unknown magic. "It" is the client.
const OTHER_PROTOCOL: &str =
    "it does not use the protocol of clients; give it the address of another port";
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 0x16;

/// A client that the handshake has admitted.
#[derive(Debug)]
pub(crate) struct Admitted<P> {
    /// The socket for all further frames.
    pub(crate) socket: Socket<ByteStream>,
    pub(crate) permission: Permission,
    pub(crate) permit: P,
    /// Lasts while the client's credentials have `permission`.
    pub(crate) grant: Grant,
    /// Whether the client has proven its secret as release 0.1.3 does, and nothing is encrypted.
    pub(crate) is_old: bool,
}

/// Runs the server side of the handshake for a member of `cluster`. Returns `None` if the client
/// was refused.
///
/// `take_permit` receives the requested destination after authentication, and may refuse the client
/// with a reason.
pub(crate) async fn server_handshake<P>(
    mut socket: Socket<ByteStream>,
    cluster: &str,
    access: &ClientAccess,
    accepts_old_clients: impl Fn() -> bool,
    take_permit: impl FnOnce(Destination) -> Result<P, String>,
) -> io::Result<Option<Admitted<P>>> {
    let stream = &mut socket;
    let from = stream.get_ref().remote_addr();
    let log = |cause, reason: &str| access.log_refusal(from, cause, reason);
    // The first message begins with a magic, which selects the kind of handshake, and the length of
    // the cluster's name.
    let mut hello = vec![0; MAGIC.len() + 1];
    stream.read_exact(&mut hello).await?;
    let expects_challenge = [PROVING_MAGIC, GROUP_MAGIC, EXTENSION_MAGIC]
        .iter()
        .any(|magic| hello.starts_with(*magic));
    if !expects_challenge && !hello.starts_with(MAGIC) {
        let reason = if hello[0] == TLS_HANDSHAKE {
            UNEXPECTED_TLS
        } else {
            OTHER_PROTOCOL
        };
        log("protocol", reason);
        return Ok(None);
    }
    let name_bytes = usize::from(hello[MAGIC.len()]);
    let requested = read_more(stream, &mut hello, name_bytes).await?.to_vec();
    let destination = read_destination(stream, &mut hello).await?;
    if expects_challenge {
        read_more(stream, &mut hello, NONCE_BYTES).await?;
    }
    // The permission that anonymous access or the client's certificate grants.
    let (without_secret, mut grant) = match access.without_secret(stream) {
        Ok(without_secret) => without_secret,
        Err(reason) => {
            log("plaintext", "it does not use TLS; connect with TLS");
            return reject(stream, reason).await;
        }
    };
    let response = if expects_challenge {
        challenge(stream, &hello, access).await?
    } else {
        ChallengeResponse::NoSecret
    };
    let mut welcome = vec![WELCOME];
    let is_old = matches!(response, ChallengeResponse::Mac(..)) && !stream.uses_tls();
    let proven = match response {
        ChallengeResponse::Noise(permission, accepted) => {
            let response = [&[NOISE_RESPONSE], &accepted.response[..]].concat();
            write_flushed(stream, &response).await?;
            socket = socket.encrypted(accepted.session);
            grant = grant.and(access.grant(accepted.key, permission));
            Some(permission)
        }
        ChallengeResponse::Mac(permission, key, proof) if accepts_old_clients() => {
            grant = grant.and(access.grant(key, permission));
            welcome.extend_from_slice(&proof);
            Some(permission)
        }
        ChallengeResponse::Mac(..) => {
            log("release", OLD_HANDSHAKE);
            return reject(stream, OLD_HANDSHAKE).await;
        }
        ChallengeResponse::NoSecret => None,
        ChallengeResponse::WrongSecret => {
            log("secret", WRONG_SECRET);
            return reject(stream, WRONG_SECRET).await;
        }
    };
    let stream = &mut socket;
    // Checked before the cluster name, which must not be revealed to unauthenticated clients.
    let Some(permission) = proven.max(without_secret) else {
        log("anonymous", NO_CREDENTIAL);
        let reason = if stream.uses_tls() {
            ASKS_FOR_PROOF
        } else {
            ASKS_FOR_SECRET
        };
        return reject(stream, reason).await;
    };
    // An admin client may omit the name.
    if requested != cluster.as_bytes() && !(expects_challenge && requested.is_empty()) {
        let requested = String::from_utf8_lossy(&requested);
        log(
            "cluster",
            &format!("it asks for the cluster {requested:?}, not {cluster:?}; {CORRECT_CLUSTER}"),
        );
        let reason =
            format!("it belongs to the cluster {cluster}, not to {requested}; {CORRECT_CLUSTER}");
        return reject(stream, &reason).await;
    }
    let permit = match take_permit(destination) {
        Ok(permit) => permit,
        Err(reason) => return refuse(stream, &reason).await,
    };
    write_flushed(stream, &welcome).await?;
    if permission == Permission::Administer {
        // An administrator may download a backup to a slow disk, and stop reading meanwhile. The OS
        // must not treat that as a dead connection.
        disable_user_timeout(stream.get_ref());
    }
    Ok(Some(Admitted {
        socket,
        permission,
        permit,
        grant,
        is_old,
    }))
}

/// Appends the next `len` bytes of the client's first message to `hello`, and returns them.
async fn read_more<'a>(
    stream: &mut Socket<ByteStream>,
    hello: &'a mut Vec<u8>,
    len: usize,
) -> io::Result<&'a [u8]> {
    let start = hello.len();
    hello.resize(start + len, 0);
    stream.read_exact(&mut hello[start..]).await?;
    Ok(&hello[start..])
}

/// Reads the destination, which follows the cluster's name in `hello` if the handshake has a
/// destination.
async fn read_destination(
    stream: &mut Socket<ByteStream>,
    hello: &mut Vec<u8>,
) -> io::Result<Destination> {
    if hello.starts_with(GROUP_MAGIC) {
        let number = read_more(stream, hello, size_of::<GroupId>())
            .await?
            .get_u32_le();
        // One reserved group number stands for the listener itself.
        Ok(no_group::decode(number).map_or(Destination::Listener, Destination::Group))
    } else if hello.starts_with(EXTENSION_MAGIC) {
        let len = read_more(stream, hello, 1).await?.get_u8();
        let name = read_more(stream, hello, len.into()).await?;
        Ok(Destination::Extension(
            String::from_utf8_lossy(name).into_owned(),
        ))
    } else {
        Ok(Destination::DEFAULT)
    }
}

/// What a client's response to the challenge shows.
enum ChallengeResponse {
    /// The client has no secret.
    NoSecret,
    /// The client's proof matches no configured secret.
    WrongSecret,
    /// The client knows a secret that grants this permission.
    Noise(Permission, Accepted),
    /// A client of release 0.1.3 knows a secret that grants this permission. The bytes are the
    /// server's own proof of that secret.
    Mac(Permission, Key, [u8; PROOF_BYTES]),
}

/// Sends a challenge, and verifies the client's proof if the client has a secret.
async fn challenge(
    stream: &mut Socket<ByteStream>,
    hello: &[u8],
    access: &ClientAccess,
) -> io::Result<ChallengeResponse> {
    let mut challenge = vec![CHALLENGE];
    challenge.extend_from_slice(&nonce()?[NOISE_MARK.len()..]);
    challenge.extend_from_slice(NOISE_MARK);
    write_flushed(stream, &challenge).await?;
    let response = match stream.read_u8().await? {
        NOISE_REQUEST => {
            let mut request = [0; MESSAGE_BYTES];
            stream.read_exact(&mut request).await?;
            let accepted = access.respond(&[hello, &challenge], &request)?;
            accepted.map(|(permission, accepted)| ChallengeResponse::Noise(permission, accepted))
        }
        PROOF => {
            let mut proof = [0; PROOF_BYTES];
            stream.read_exact(&mut proof).await?;
            let proven = access.proven(&proof, hello, &challenge);
            proven.map(|(permission, key)| {
                let proof = key.proof(Side::Called, hello, &challenge);
                ChallengeResponse::Mac(permission, key, proof)
            })
        }
        _ => Some(ChallengeResponse::NoSecret),
    };
    Ok(response.unwrap_or(ChallengeResponse::WrongSecret))
}

/// Sends a refusal with `reason`.
async fn refuse<T>(stream: &mut Socket<ByteStream>, reason: &str) -> io::Result<Option<T>> {
    write_flushed(stream, &refusal(reason)).await?;
    Ok(None)
}

/// Sends a refusal with `reason`, and says that the client's settings are the cause.
async fn reject<T>(stream: &mut Socket<ByteStream>, reason: &str) -> io::Result<Option<T>> {
    let mut rejection = refusal(reason);
    rejection.push(REJECTED);
    write_flushed(stream, &rejection).await?;
    Ok(None)
}

fn refusal(reason: &str) -> Vec<u8> {
    let mut refusal = vec![REFUSED];
    refusal.extend_from_slice(&(reason.len() as u16).to_le_bytes());
    refusal.extend_from_slice(reason.as_bytes());
    refusal
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use quorate_net::Secret;
    use tokio::io::AsyncWriteExt;
    use tokio::join;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;
    use crate::client::credentials::ClientCredentials;
    use crate::client::handshake::{CLOSED, UNPROVEN, client_handshake};

    fn secret(byte: u8) -> Secret {
        Secret::new([byte; 32]).unwrap()
    }

    async fn connected() -> [Socket<ByteStream>; 2] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap())
            .await
            .unwrap();
        [client, listener.accept().await.unwrap().0]
            .map(ByteStream::new)
            .map(Socket::Plain)
    }

    /// Runs a handshake. Returns the client's result and the permission that the member grants.
    async fn run_handshake(
        access: &ClientAccess,
        credentials: &ClientCredentials,
        cluster: &str,
    ) -> (Result<(), String>, Option<Permission>) {
        let [client, member] = connected().await;
        let client_side = client_handshake(client, cluster, &Destination::DEFAULT, credentials);
        let (outcome, admitted) = join!(
            client_side,
            server_handshake(member, "orchard", access, || false, |_| Ok(()))
        );
        (
            outcome.map(drop).map_err(|failure| failure.reason),
            admitted.unwrap().map(|admitted| admitted.permission),
        )
    }

    #[tokio::test]
    async fn secret_determines_permission() {
        let access = ClientAccess::default()
            .secret(Permission::Write, secret(1))
            .secret(Permission::Read, secret(2));
        let proving = |byte| ClientCredentials::from(secret(byte));
        assert_eq!(
            run_handshake(&access, &proving(1), "orchard").await,
            (Ok(()), Some(Permission::Write))
        );
        assert_eq!(
            run_handshake(&access, &proving(2), "").await,
            (Ok(()), Some(Permission::Read))
        );
        assert_eq!(
            run_handshake(&access, &proving(3), "orchard").await,
            (Err(WRONG_SECRET.to_owned()), None)
        );
        let (outcome, admitted) = run_handshake(&access, &proving(1), "meadow").await;
        assert!(outcome.unwrap_err().contains("orchard, not to meadow") && admitted.is_none());
        for without_secret in [
            ClientCredentials::default(),
            ClientCredentials::default().for_admin(),
        ] {
            // Not even the cluster's name is revealed.
            let refused = (Err(ASKS_FOR_SECRET.to_owned()), None);
            assert_eq!(
                run_handshake(&access, &without_secret, "meadow").await,
                refused,
                "{without_secret:?}"
            );
            let readable = access.clone().anonymous(Permission::Read);
            assert_eq!(
                run_handshake(&readable, &without_secret, "orchard").await,
                (Ok(()), Some(Permission::Read))
            );
        }
    }

    #[tokio::test]
    async fn reflected_proof_is_rejected() {
        let [client, mut member] = connected().await;
        let impersonating = async {
            let mut hello = [0; 9 + 7 + NONCE_BYTES];
            member.read_exact(&mut hello).await.unwrap();
            member
                .write_all(&[&[CHALLENGE][..], &[0; NONCE_BYTES]].concat())
                .await
                .unwrap();
            let mut proof = [0; 1 + PROOF_BYTES];
            member.read_exact(&mut proof).await.unwrap();
            // Reflect the client's own proof, which must not be valid for the member.
            proof[0] = WELCOME;
            member.write_all(&proof).await.unwrap();
        };
        let credentials = ClientCredentials::from(secret(1));
        let (outcome, ()) = join!(
            client_handshake(client, "orchard", &Destination::DEFAULT, &credentials),
            impersonating
        );
        assert_eq!(outcome.unwrap_err().reason, UNPROVEN);
    }

    /// Runs a handshake through a relay, which may remove the member's mark of Noise. Returns the
    /// client's result, and all bytes that have passed the relay.
    async fn relayed(removes_mark: bool) -> (Result<(), String>, Vec<u8>) {
        let ([client, mut near], [mut far, member]) = (connected().await, connected().await);
        let access = ClientAccess::default().secret(Permission::Write, secret(1));
        let credentials = ClientCredentials::from(secret(1));
        let relay = async move {
            let mut hello = [0; 9 + 7 + NONCE_BYTES];
            near.read_exact(&mut hello).await.unwrap();
            far.write_all(&hello).await.unwrap();
            let mut challenge = [0; 1 + NONCE_BYTES];
            far.read_exact(&mut challenge).await.unwrap();
            challenge[NONCE_BYTES] ^= u8::from(removes_mark);
            near.write_all(&challenge).await.unwrap();
            let mut proof = [0; 1 + MESSAGE_BYTES];
            let len = near.read(&mut proof).await.unwrap();
            far.write_all(&proof[..len]).await.unwrap();
            let mut rest = Vec::new();
            far.read_to_end(&mut rest).await.unwrap();
            near.write_all(&rest).await.unwrap();
            rest
        };
        let serve = async {
            let admitted = server_handshake(member, "orchard", &access, || true, |_| Ok(())).await;
            if let Some(mut admitted) = admitted.unwrap() {
                write_flushed(&mut admitted.socket, b"a balance")
                    .await
                    .unwrap();
            }
        };
        let connect = async {
            let socket = client_handshake(client, "orchard", &Destination::DEFAULT, &credentials);
            let mut socket = socket.await.map_err(|failure| failure.reason)?;
            let mut received = Vec::new();
            socket.read_to_end(&mut received).await.unwrap();
            assert_eq!(received, b"a balance");
            Ok(())
        };
        let (outcome, passed, ()) = join!(connect, relay, serve);
        (outcome, passed)
    }

    #[tokio::test]
    async fn relay_can_neither_read_nor_turn_off_encryption() {
        for (removes_mark, expected) in [(false, Ok(())), (true, Err(WRONG_SECRET.to_owned()))] {
            let (outcome, passed) = relayed(removes_mark).await;
            assert_eq!(outcome, expected);
            assert!(!String::from_utf8_lossy(&passed).contains("balance"));
        }
    }

    /// Returns a client's first message, and the client's error when the member closes the
    /// connection.
    async fn hello_of(
        destination: Destination,
        credentials: ClientCredentials,
    ) -> (Vec<u8>, String) {
        let [client, mut member] = connected().await;
        member.shutdown().await.unwrap();
        let outcome = client_handshake(client, "orchard", &destination, &credentials)
            .await
            .unwrap_err()
            .reason;
        let mut hello = Vec::new();
        member.read_to_end(&mut hello).await.unwrap();
        (hello, outcome)
    }

    #[tokio::test]
    async fn handshake_depends_on_secret_and_group() {
        assert_eq!(
            hello_of(Destination::DEFAULT, ClientCredentials::default())
                .await
                .0,
            b"qrclnt01\x07orchard"
        );
        assert!(
            hello_of(Destination::DEFAULT, secret(1).into())
                .await
                .0
                .starts_with(b"qrclnt02\x07orchard")
        );
        let (hello, outcome) = hello_of(
            Destination::Group(GroupId(0x0107)),
            ClientCredentials::default(),
        )
        .await;
        assert_eq!(
            &hello[..hello.len() - NONCE_BYTES],
            b"qrclnt03\x07orchard\x07\x01\0\0"
        );
        assert_eq!(outcome, CLOSED);
    }

    #[tokio::test]
    async fn extension_handshake_names_extension() {
        let (hello, outcome) = hello_of(
            Destination::Extension("echo".into()),
            ClientCredentials::default(),
        )
        .await;
        assert_eq!(
            &hello[..hello.len() - NONCE_BYTES],
            b"qrclnt04\x07orchard\x04echo"
        );
        assert_eq!(outcome, CLOSED);
    }

    #[tokio::test]
    async fn unauthenticated_client_cannot_probe_groups() {
        let access = ClientAccess::default().secret(Permission::Read, secret(1));
        let proving = |byte| ClientCredentials::from(secret(byte));
        let group = Destination::Group(GroupId(7));
        for (credentials, reason) in [
            (proving(1), "no group 7"),
            (proving(2), WRONG_SECRET),
            (ClientCredentials::default(), ASKS_FOR_SECRET),
        ] {
            let [client, member] = connected().await;
            let admitting = server_handshake(
                member,
                "orchard",
                &access,
                || true,
                |destination| {
                    assert_eq!(destination, group);
                    Err::<(), _>("no group 7".to_owned())
                },
            );
            let (outcome, _) = join!(
                client_handshake(client, "orchard", &group, &credentials),
                admitting
            );
            assert_eq!(outcome.unwrap_err().reason, reason);
        }
    }

    /// Feeds arbitrary bytes to both sides of the handshake. Returns whether the member and the
    /// client accepted them.
    fn handshake_with_noise(to_member: &[u8], to_client: &[u8]) -> [bool; 2] {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let [mut unknown_peer, member] = connected().await;
            unknown_peer.write_all(to_member).await.unwrap();
            unknown_peer.shutdown().await.unwrap();
            let access = ClientAccess::default().secret(Permission::Read, secret(1));
            let admitted = server_handshake(member, "orchard", &access, || true, |_| Ok(())).await;
            let [client, mut unknown_peer] = connected().await;
            unknown_peer.write_all(to_client).await.unwrap();
            unknown_peer.shutdown().await.unwrap();
            let outcome =
                client_handshake(client, "orchard", &Destination::DEFAULT, &secret(1).into()).await;
            [matches!(admitted, Ok(Some(_))), outcome.is_ok()]
        })
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_complete_handshake(
            magic in prop::sample::select(vec![&b""[..], MAGIC, PROVING_MAGIC, GROUP_MAGIC, EXTENSION_MAGIC]),
            kind in 0..4_u8,
            noise in prop::collection::vec(any::<u8>(), 0..400),
        ) {
            let accepted = handshake_with_noise(&[magic, &noise].concat(), &[&[kind], &noise[..]].concat());
            prop_assert_eq!(accepted, [false; 2]);
        }
    }
}
