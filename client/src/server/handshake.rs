//! The server side of the handshake. [`wire`](crate::protocol::wire) specifies the bytes.
//!
//! With a secret, each side proves knowledge of the secret by a MAC over both sides' first messages, which each hold a fresh nonce.

use std::io;

use consensus_api::GroupId;
use credentials::{Key, PROOF_BYTES, Side, Socket};
use tokio::io::AsyncReadExt;

use crate::access::{ClientAccess, Permission};
use crate::client_credentials::ClientCredentials;
#[cfg(feature = "tls")]
use crate::client_tls::refusal_in;
use crate::connection::write_flushed;
use crate::keepalive::allow_pauses;
use crate::wire::{CHALLENGE, GROUP_MAGIC, MAGIC, NONCE_BYTES, PROOF, PROVING_MAGIC, REFUSED, WELCOME};

const NO_LISTENER: &str = "what listens there is no client port of a cluster";
const CLOSED: &str = "it closed the connection; it runs version 0.1.0, which knows no secrets, or is no client port of a cluster";
const CLOSED_TO_GROUPS: &str =
    "it closed the connection; it runs a version that knows no groups, or is no client port of a cluster";
pub(crate) const FULL: &str = "the member has as many clients as it takes; try another, or later";
const ASKS_FOR_SECRET: &str = "it asks for a secret; give the client one that it knows";
#[cfg(feature = "tls")]
const ASKS_FOR_PROOF: &str = "it asks for a secret or a certificate; give the client one that it knows";
const WRONG_SECRET: &str = "the client's secret is none that this member knows; give both the same";
const UNPROVEN: &str = "it does not know the client's secret; give it the same one, or check the address";

/// Runs the client side of the handshake. The error states why the client was not admitted.
pub(crate) async fn introduce(
    stream: &mut Socket,
    (cluster, group): (&str, GroupId),
    credentials: &ClientCredentials,
) -> Result<(), String> {
    let secret = credentials.secret.as_ref();
    // Use the oldest sufficient handshake version, so that older members accept it.
    let names_group = group != GroupId::ZERO;
    let proves = names_group || secret.is_some() || credentials.is_operator;
    let (magic, why_closed) = match (names_group, proves) {
        (true, _) => (GROUP_MAGIC, CLOSED_TO_GROUPS),
        (false, true) => (PROVING_MAGIC, CLOSED),
        (false, false) => (MAGIC, CLOSED),
    };
    let mut hello = magic.to_vec();
    hello.push(u8::try_from(cluster.len()).map_err(|_| "the cluster's name is too long")?);
    hello.extend_from_slice(cluster.as_bytes());
    if !proves {
        send(stream, &hello).await;
        return welcomed(stream).await;
    }
    if names_group {
        hello.extend_from_slice(&group.0.to_le_bytes());
    }
    hello.extend_from_slice(&nonce().map_err(shown)?);
    send(stream, &hello).await;
    let closed = |error| refusal_in(&error).unwrap_or_else(|| why_closed.to_owned());
    let mut challenge = vec![stream.read_u8().await.map_err(closed)?];
    match challenge[0] {
        CHALLENGE => {}
        REFUSED => return Err(refusal(stream).await.map_err(shown)?),
        _ => return Err(NO_LISTENER.to_owned()),
    }
    challenge.resize(1 + NONCE_BYTES, 0);
    stream.read_exact(&mut challenge[1..]).await.map_err(shown)?;
    let key = secret.map(|secret| secret.key(false));
    let mut answer = vec![u8::from(key.is_some()) * PROOF];
    answer.extend(key.iter().flat_map(|key| key.proof(Side::Caller, &hello, &challenge)));
    send(stream, &answer).await;
    welcomed(stream).await?;
    let Some(key) = key else { return Ok(()) };
    let mut proof = [0; PROOF_BYTES];
    stream.read_exact(&mut proof).await.map_err(shown)?;
    if key.is_proof(&proof, Side::Called, &hello, &challenge) { Ok(()) } else { Err(UNPROVEN.to_owned()) }
}

/// Reads whether the member admits this client.
async fn welcomed(stream: &mut Socket) -> Result<(), String> {
    match stream.read_u8().await.map_err(shown)? {
        WELCOME => Ok(()),
        REFUSED => Err(refusal(stream).await.map_err(shown)?),
        _ => Err(NO_LISTENER.to_owned()),
    }
}

/// Sends a handshake message. Ignores write errors: the next read detects a closed connection, and returns the member's reason if any.
async fn send(stream: &mut Socket, bytes: &[u8]) {
    let _ = write_flushed(stream, bytes).await;
}

#[cfg(not(feature = "tls"))]
const fn refusal_in(_: &io::Error) -> Option<String> {
    None
}

/// Formats an I/O error for the user.
fn shown(error: io::Error) -> String {
    refusal_in(&error).unwrap_or_else(|| error.to_string())
}

/// Reads the reason that follows the tag `REFUSED`.
async fn refusal(stream: &mut Socket) -> io::Result<String> {
    let len = stream.read_u16_le().await?;
    let mut reason = vec![0; usize::from(len)];
    stream.read_exact(&mut reason).await?;
    Ok(String::from_utf8_lossy(&reason).into_owned())
}

/// Runs the server side of the handshake for a member of `cluster`. Returns the client's permission and connection permit, or `None` if
/// the client was refused.
///
/// `take_permit` receives the requested group after authentication, and may refuse the client with a reason.
pub(crate) async fn admit<P>(
    stream: &mut Socket,
    cluster: &str,
    access: &ClientAccess,
    take_permit: impl FnOnce(GroupId) -> Result<P, String>,
) -> io::Result<Option<(Permission, P)>> {
    let mut hello = vec![0; MAGIC.len() + 1];
    stream.read_exact(&mut hello).await?;
    let names_group = hello.starts_with(GROUP_MAGIC);
    let proves = names_group || hello.starts_with(PROVING_MAGIC);
    if !proves && !hello.starts_with(MAGIC) {
        return Ok(None);
    }
    let name = MAGIC.len() + 1..MAGIC.len() + 1 + usize::from(hello[MAGIC.len()]);
    let group_bytes = if names_group { size_of::<GroupId>() } else { 0 };
    hello.resize(name.end + group_bytes + if proves { NONCE_BYTES } else { 0 }, 0);
    stream.read_exact(&mut hello[name.start..]).await?;
    let group = hello[name.end..][..group_bytes].try_into().map(u32::from_le_bytes);
    let without = match access.without_secret(stream) {
        Ok(without) => without,
        Err(reason) => return refuse(stream, reason).await,
    };
    let admitted =
        if proves { challenge(stream, &hello, access, without).await? } else { Ok((without, None)) };
    let (permission, proof) = match admitted {
        Ok((Some(permission), proof)) => (without.map_or(permission, |other| other.max(permission)), proof),
        // Checked before the cluster name, which must not be revealed to unauthenticated clients.
        Ok((None, _)) => {
            let reason = match stream {
                Socket::Plain(_) => ASKS_FOR_SECRET,
                #[cfg(feature = "tls")]
                Socket::Tls(_) => ASKS_FOR_PROOF,
            };
            return refuse(stream, reason).await;
        }
        Err(WrongSecret) => return refuse(stream, WRONG_SECRET).await,
    };
    let asked = &hello[name];
    // An admin client may omit the name.
    if asked != cluster.as_bytes() && !(proves && asked.is_empty()) {
        let asked = String::from_utf8_lossy(asked);
        return refuse(stream, &format!("it belongs to the cluster {cluster}, not to {asked}")).await;
    }
    let permit = match take_permit(group.map_or(GroupId::ZERO, GroupId)) {
        Ok(permit) => permit,
        Err(reason) => return refuse(stream, &reason).await,
    };
    let welcome: Vec<u8> = [WELCOME].into_iter().chain(proof.into_iter().flatten()).collect();
    write_flushed(stream, &welcome).await?;
    if permission == Permission::Administer {
        // An administrator may download a backup.
        allow_pauses(stream.tcp());
    }
    Ok(Some((permission, permit)))
}

/// The client's proof matches no configured secret.
struct WrongSecret;

/// The client's permission, and the server's own proof if the client proved a secret.
type Admitted = (Option<Permission>, Option<[u8; PROOF_BYTES]>);

/// Sends a challenge, and verifies the client's proof if the client has a secret.
async fn challenge(
    stream: &mut Socket,
    hello: &[u8],
    access: &ClientAccess,
    without: Option<Permission>,
) -> io::Result<Result<Admitted, WrongSecret>> {
    let mut challenge = vec![CHALLENGE];
    challenge.extend_from_slice(&nonce()?);
    write_flushed(stream, &challenge).await?;
    if stream.read_u8().await? != PROOF {
        return Ok(Ok((without, None)));
    }
    let mut proof = [0; PROOF_BYTES];
    stream.read_exact(&mut proof).await?;
    let proven = access.proven(&proof, hello, &challenge);
    let own = |key: &Key| key.proof(Side::Called, hello, &challenge);
    Ok(proven.map(|(permission, key)| (Some(permission), Some(own(key)))).ok_or(WrongSecret))
}

/// Sends a refusal with `reason`.
async fn refuse<T>(stream: &mut Socket, reason: &str) -> io::Result<Option<T>> {
    let mut refusal = vec![REFUSED];
    refusal.extend_from_slice(&(reason.len() as u16).to_le_bytes());
    refusal.extend_from_slice(reason.as_bytes());
    write_flushed(stream, &refusal).await?;
    Ok(None)
}

/// Returns a fresh random nonce.
fn nonce() -> io::Result<[u8; NONCE_BYTES]> {
    let mut nonce = [0; NONCE_BYTES];
    getrandom::fill(&mut nonce).map_err(|error| io::Error::other(error.to_string()))?;
    Ok(nonce)
}

#[cfg(test)]
mod tests {
    use credentials::Secret;
    use proptest::prelude::*;
    use tokio::io::AsyncWriteExt;
    use tokio::join;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    fn secret(byte: u8) -> Secret {
        Secret::new([byte; 32]).unwrap()
    }

    async fn connected() -> [Socket; 2] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        [client, listener.accept().await.unwrap().0].map(Socket::Plain)
    }

    /// Runs a handshake. Returns the client's result and the permission that the member grants.
    async fn greet(
        access: &ClientAccess,
        credentials: &ClientCredentials,
        cluster: &str,
    ) -> (Result<(), String>, Option<Permission>) {
        let [mut client, mut member] = connected().await;
        let introducing = introduce(&mut client, (cluster, GroupId::ZERO), credentials);
        let (told, admitted) = join!(introducing, admit(&mut member, "orchard", access, |_| Ok(())));
        (told, admitted.unwrap().map(|(permission, ())| permission))
    }

    #[tokio::test]
    async fn secret_determines_permission() {
        let access =
            ClientAccess::default().secret(Permission::Write, secret(1)).secret(Permission::Read, secret(2));
        let proving = |byte| ClientCredentials::from(secret(byte));
        assert_eq!(greet(&access, &proving(1), "orchard").await, (Ok(()), Some(Permission::Write)));
        assert_eq!(greet(&access, &proving(2), "").await, (Ok(()), Some(Permission::Read)));
        assert_eq!(greet(&access, &proving(3), "orchard").await, (Err(WRONG_SECRET.to_owned()), None));
        let (told, admitted) = greet(&access, &proving(1), "meadow").await;
        assert!(told.unwrap_err().contains("orchard, not to meadow") && admitted.is_none());
        for without in [ClientCredentials::default(), ClientCredentials::default().of_operator()] {
            // Not even the cluster's name is revealed.
            let refused = (Err(ASKS_FOR_SECRET.to_owned()), None);
            assert_eq!(greet(&access, &without, "meadow").await, refused, "{without:?}");
            let readable = access.clone().anonymous(Permission::Read);
            assert_eq!(greet(&readable, &without, "orchard").await, (Ok(()), Some(Permission::Read)));
        }
    }

    #[tokio::test]
    async fn reflected_proof_is_rejected() {
        let [mut client, mut member] = connected().await;
        let posing = async {
            let mut hello = [0; 9 + 7 + NONCE_BYTES];
            member.read_exact(&mut hello).await.unwrap();
            member.write_all(&[&[CHALLENGE][..], &[0; NONCE_BYTES]].concat()).await.unwrap();
            let mut proof = [0; 1 + PROOF_BYTES];
            member.read_exact(&mut proof).await.unwrap();
            // Reflect the client's own proof, which must not be valid for the member.
            proof[0] = WELCOME;
            member.write_all(&proof).await.unwrap();
        };
        let credentials = ClientCredentials::from(secret(1));
        let (told, ()) = join!(introduce(&mut client, ("orchard", GroupId::ZERO), &credentials), posing);
        assert_eq!(told, Err(UNPROVEN.to_owned()));
    }

    /// Returns a client's first message, and the client's error when the member closes the connection, as an older member would.
    async fn hello_of(group: u32, credentials: ClientCredentials) -> (Vec<u8>, String) {
        let [mut client, mut member] = connected().await;
        member.shutdown().await.unwrap();
        let told = introduce(&mut client, ("orchard", GroupId(group)), &credentials).await.unwrap_err();
        drop(client);
        let mut hello = Vec::new();
        member.read_to_end(&mut hello).await.unwrap();
        (hello, told)
    }

    #[tokio::test]
    async fn only_nonzero_group_uses_newest_handshake() {
        assert_eq!(hello_of(0, ClientCredentials::default()).await.0, b"qrclnt01\x07orchard");
        assert!(hello_of(0, secret(1).into()).await.0.starts_with(b"qrclnt02\x07orchard"));
        let (hello, told) = hello_of(0x0107, ClientCredentials::default()).await;
        assert_eq!(&hello[..hello.len() - NONCE_BYTES], b"qrclnt03\x07orchard\x07\x01\0\0");
        assert_eq!(told, CLOSED_TO_GROUPS);
    }

    #[tokio::test]
    async fn unauthenticated_client_cannot_probe_groups() {
        let access = ClientAccess::default().secret(Permission::Read, secret(1));
        let proving = |byte| ClientCredentials::from(secret(byte));
        for (credentials, reason) in [
            (proving(1), "no group 7"),
            (proving(2), WRONG_SECRET),
            (ClientCredentials::default(), ASKS_FOR_SECRET),
        ] {
            let [mut client, mut member] = connected().await;
            let admitting =
                admit(&mut member, "orchard", &access, |group| Err::<(), _>(format!("no group {group}")));
            let (told, _) = join!(introduce(&mut client, ("orchard", GroupId(7)), &credentials), admitting);
            assert_eq!(told.unwrap_err(), reason);
        }
    }

    /// Feeds arbitrary bytes to both sides of the handshake. Returns whether the member and the client accepted them.
    fn greet_noise(to_member: &[u8], to_client: &[u8]) -> [bool; 2] {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let [mut stranger, mut member] = connected().await;
            stranger.write_all(to_member).await.unwrap();
            stranger.shutdown().await.unwrap();
            let access = ClientAccess::default().secret(Permission::Read, secret(1));
            let admitted = admit(&mut member, "orchard", &access, |_| Ok(())).await;
            let [mut client, mut stranger] = connected().await;
            stranger.write_all(to_client).await.unwrap();
            stranger.shutdown().await.unwrap();
            let told = introduce(&mut client, ("orchard", GroupId::ZERO), &secret(1).into()).await;
            [matches!(admitted, Ok(Some(_))), told.is_ok()]
        })
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_never_complete_handshake(
            magic in prop::sample::select(vec![&b""[..], MAGIC, PROVING_MAGIC, GROUP_MAGIC]),
            kind in 0..4_u8,
            noise in prop::collection::vec(any::<u8>(), 0..400),
        ) {
            let greeted = greet_noise(&[magic, &noise].concat(), &[&[kind], &noise[..]].concat());
            prop_assert_eq!(greeted, [false; 2]);
        }
    }
}
