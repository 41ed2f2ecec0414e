//! [`Roster`]: the identity and the members of a cluster; and [`RosterProtocol`], by which a member
//! asks its peers for them.
//!
//! A query has its own connection to the peer port, with the same TLS and the same secret as the
//! other connections between members:
//!
//! ```text
//! caller  PREAMBLE; u8: 1 if it asks for TLS, else 0
//! member  PREAMBLE; u8: 1 if a TLS handshake follows, else 0
//! caller  24 random bytes, NOISE_MARK; proof of 32 bytes
//! member  with a secret: u32::MAX; then both run the Noise handshake, and encrypt the rest
//! member  u32 length, little-endian; a Response in JSON; proof of 32 bytes
//! ```
//! Without a secret, a proof consists of zeros. Release 0.1.3 neither sends nor notices the mark,
//! which the caller's proof covers.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate::NodeId;
use quorate_consensus_api::ClusterId;
use quorate_etcd::PeerTls;
use quorate_net::noise::{self, Initiator, MESSAGE_BYTES};
use quorate_net::{ByteStream, Dialer, Key, PROOF_BYTES, Secret, Side, Socket};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::flags::{PeerEncryption, Port, dialled_address, host};
use crate::peers::{PREAMBLE, PeerDialer, preamble, read_preamble};

const NONCE_BYTES: usize = 32;
/// The end of the nonce of a caller that supports Noise.
const NOISE_MARK: &[u8; 8] = b"noise v1";
/// Takes the place of a response's length, and asks the caller for the Noise handshake.
const NOISE_FOLLOWS: u32 = u32::MAX;
const RESPONSE_BYTES_MAX: u32 = 4 << 20;
/// Timeout of a whole query, on both sides. It exceeds the default deadline of a linearizable read.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for connecting to one of the addresses of a host.
const DIAL_TIMEOUT: Duration = Duration::from_secs(3);
const WRONG_SECRET: &str = "the peer secrets differ; give all members the same --peer-secret-file";
const OLD_CALLER: &str = "this member runs quorate-etcd 0.1.3, whose secret encrypts nothing, and the cluster refuses that; upgrade this member";

/// The name, the ID and the members of a cluster, as of a linearizable read. A member requests the
/// roster from its peers to learn its own ID, or to find out that it was removed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(super) struct Roster {
    pub(super) cluster: String,
    /// The node's cluster ID. `None` until the members have agreed on an ID.
    pub(super) cluster_id: Option<ClusterId>,
    /// Whether clients see the random cluster ID.
    pub(super) has_random_id: bool,
    /// Each member with its peer URLs.
    pub(super) members: Vec<(NodeId, Vec<String>)>,
}

/// The roster, or the reason why the member has none.
pub(super) type Response = Result<Roster, String>;

impl Roster {
    /// Returns the member that has the address of one of `urls`.
    pub(super) fn member_at(&self, urls: &[String]) -> Option<NodeId> {
        let wanted: Vec<_> = urls.iter().filter_map(|url| dialled_address(url)).collect();
        let is_wanted = |listed: &String| {
            dialled_address(listed).is_some_and(|address| wanted.contains(&address))
        };
        self.members
            .iter()
            .find(|(_, listed)| listed.iter().any(is_wanted))
            .map(|(id, _)| *id)
    }

    /// Returns each member with the address of its first URL.
    pub(super) fn addresses(&self) -> Vec<(NodeId, String)> {
        self.members
            .iter()
            .filter_map(|(id, urls)| Some((*id, dialled_address(urls.first()?)?)))
            .collect()
    }
}

/// The reason why a query has no result. Of the errors of several peers, the greatest counts.
#[derive(PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum QueryError {
    /// The peer did not accept the connection, or did not respond to the preamble.
    Unreachable(String),
    /// The peer closed the connection after the preamble, as a proxy may do.
    Unsupported,
    /// The peer supports queries, but this query failed.
    Failed(String),
}

/// Both sides of a roster query, with the credentials of the peer port.
#[derive(Clone)]
pub(super) struct RosterProtocol {
    pub(super) tls: Option<PeerTls>,
    pub(super) secret: Option<Secret>,
    /// Whether members without a secret are accepted too.
    pub(super) is_secret_optional: bool,
    pub(super) encryption: PeerEncryption,
}

impl RosterProtocol {
    /// Asks all `addresses` at once, and returns the first roster.
    pub(super) async fn ask_any(&self, addresses: &[String]) -> Result<Roster, QueryError> {
        let mut queries: FuturesUnordered<_> =
            addresses.iter().map(|address| self.ask(address)).collect();
        let mut greatest = None;
        while let Some(outcome) = queries.next().await {
            match outcome {
                Ok(roster) => return Ok(roster),
                Err(error) => greatest = greatest.max(Some(error)),
            }
        }
        Err(greatest
            .unwrap_or_else(|| QueryError::Unreachable("there is no other member".to_owned())))
    }

    async fn ask(&self, address: &str) -> Result<Roster, QueryError> {
        let unreachable = |error: &dyn Display| {
            QueryError::Unreachable(format!(
                "no member responds, such as {address}: {error}; start the members, or correct --initial-cluster"
            ))
        };
        let failed =
            |error: &dyn Display| QueryError::Failed(format!("the member at {address}: {error}"));
        let mut stream = dial(address).await.map_err(|error| unreachable(&error))?;
        let greet = async {
            let asks_for_tls = self.encryption != PeerEncryption::OnDemand;
            stream.write_all(&preamble(asks_for_tls)).await?;
            read_preamble(&mut stream).await
        };
        let greeted = timeout(DIAL_TIMEOUT, greet)
            .await
            .map_err(|error| unreachable(&error))?;
        let uses_tls = greeted.map_err(|_| QueryError::Unsupported)?;
        let request = async {
            let stream =
                match self.current_tls() {
                    Some(tls) if uses_tls => tls.connect(stream, host(address)).await?,
                    _ if self.encryption != PeerEncryption::Required && !uses_tls => stream,
                    _ => return Ok(Err(
                        "only one side uses TLS; write the same scheme in --listen-peer-urls on all members"
                            .to_owned(),
                    )),
                };
            self.request(stream).await
        };
        match timeout(QUERY_TIMEOUT, request)
            .await
            .map_err(|error| failed(&error))?
        {
            Err(error) if uses_tls => Err(failed(&format_args!(
                "{error}; check --peer-cert-file and --peer-trusted-ca-file on both members"
            ))),
            response => response
                .map_err(|error| failed(&error))?
                .map_err(|reason| failed(&reason)),
        }
    }

    /// Returns the TLS with the certificates that the files have now.
    fn current_tls(&self) -> Option<&PeerTls> {
        // After an error the previous certificates stay, and the periodic reload logs the cause.
        let tls = self.tls.as_ref()?;
        let _ = tls.reload();
        Some(tls)
    }

    /// Runs the caller's side after the preambles and the TLS handshake.
    async fn request(&self, mut socket: ByteStream) -> io::Result<Response> {
        let mut nonce = [0; NONCE_BYTES];
        let key = self.secret.as_ref().map(Secret::proving_key);
        getrandom::fill(&mut nonce).map_err(|error| io::Error::other(error.to_string()))?;
        nonce[NONCE_BYTES - NOISE_MARK.len()..].copy_from_slice(NOISE_MARK);
        socket
            .write_all(&[nonce, proof(key.as_ref(), Side::Caller, &nonce, PREAMBLE)].concat())
            .await?;
        socket.flush().await?;
        let mut length = socket.read_u32_le().await?;
        if length == NOISE_FOLLOWS
            && let Some(key) = &key
        {
            socket = encrypt_as_caller(socket, key, &nonce).await?;
            length = socket.read_u32_le().await?;
        }
        if length > RESPONSE_BYTES_MAX {
            return Err(io::Error::other(format!(
                "its response would take {length} bytes"
            )));
        }
        let mut json = vec![0; length as usize];
        let mut their_proof = [0; PROOF_BYTES];
        socket.read_exact(&mut json).await?;
        socket.read_exact(&mut their_proof).await?;
        let is_proven = |key: Key| key.is_proof(&their_proof, Side::Called, &nonce, &json);
        if !key.is_none_or(is_proven) && !self.is_waived(&their_proof) {
            return Ok(Err(WRONG_SECRET.to_owned()));
        }
        Ok(serde_json::from_slice(&json)?)
    }

    /// Returns whether `proof` comes from a member without a secret, and such members are accepted.
    fn is_waived(&self, proof: &[u8; PROOF_BYTES]) -> bool {
        self.is_secret_optional && *proof == [0; PROOF_BYTES]
    }

    /// Runs the member's side of a query at `port`. Awaits `roster` only if the caller is
    /// authenticated. `accepts_old` admits the secret of release 0.1.3.
    pub(super) async fn respond(
        &self,
        mut stream: ByteStream,
        port: &Port,
        accepts_old: bool,
        roster: impl Future<Output = Response>,
    ) -> io::Result<()> {
        let respond = async {
            let asks_for_tls = read_preamble(&mut stream).await?;
            let accepts_tls = port.accepts_tls
                || (self.tls.is_some() && self.encryption == PeerEncryption::OnDemand);
            let uses_tls = accepts_tls && (asks_for_tls || !port.accepts_plaintext);
            stream.write_all(&preamble(uses_tls)).await?;
            if uses_tls {
                stream = self
                    .current_tls()
                    .ok_or(io::ErrorKind::Unsupported)?
                    .accept(stream, false)
                    .await?;
            }
            self.send_roster(stream, accepts_old, roster).await
        };
        timeout(QUERY_TIMEOUT, respond).await?
    }

    /// Runs the member's side after the preambles and the TLS handshake.
    async fn send_roster(
        &self,
        mut socket: ByteStream,
        accepts_old: bool,
        roster: impl Future<Output = Response>,
    ) -> io::Result<()> {
        let mut nonce = [0; NONCE_BYTES];
        let mut their_proof = [0; PROOF_BYTES];
        socket.read_exact(&mut nonce).await?;
        socket.read_exact(&mut their_proof).await?;
        let key = self
            .secret
            .as_ref()
            .and_then(|secret| secret.verify(&their_proof, &nonce, PREAMBLE));
        let response = match (&self.secret, &key) {
            (Some(secret), Some(_)) if nonce.ends_with(NOISE_MARK) => {
                socket = encrypt_as_member(socket, secret, &nonce).await?;
                roster.await
            }
            (Some(_), Some(_)) if !accepts_old => Err(OLD_CALLER.to_owned()),
            (Some(_), None) if !self.is_waived(&their_proof) => Err(WRONG_SECRET.to_owned()),
            _ => roster.await,
        };
        let json = serde_json::to_vec(&response)?;
        let length = u32::try_from(json.len())
            .map_err(io::Error::other)?
            .to_le_bytes();
        let own_proof = proof(key.as_ref(), Side::Called, &nonce, &json);
        socket
            .write_all(&[&length[..], &json, &own_proof].concat())
            .await?;
        socket.shutdown().await
    }
}

async fn encrypt_as_caller(
    mut stream: ByteStream,
    key: &Key,
    nonce: &[u8],
) -> io::Result<ByteStream> {
    let (initiator, mut message) = Initiator::start(key, &[PREAMBLE, nonce])?;
    stream.write_all(&message).await?;
    stream.flush().await?;
    stream.read_exact(&mut message).await?;
    let session = initiator
        .finish(&message)
        .ok_or_else(|| io::Error::other(WRONG_SECRET))?;
    Ok(Socket::Plain(stream).encrypted(session).into())
}

async fn encrypt_as_member(
    mut stream: ByteStream,
    secret: &Secret,
    nonce: &[u8],
) -> io::Result<ByteStream> {
    stream.write_u32_le(NOISE_FOLLOWS).await?;
    stream.flush().await?;
    let mut request = [0; MESSAGE_BYTES];
    stream.read_exact(&mut request).await?;
    let accepted = noise::respond(secret, &[PREAMBLE, nonce], &request)?;
    let accepted = accepted.ok_or_else(|| io::Error::other(WRONG_SECRET))?;
    stream.write_all(&accepted.response).await?;
    stream.flush().await?;
    Ok(Socket::Plain(stream).encrypted(accepted.session).into())
}

/// Returns the proof that `side` knows the peer secret, or zeros without a secret.
fn proof(key: Option<&Key>, side: Side, nonce: &[u8], message: &[u8]) -> [u8; PROOF_BYTES] {
    key.map_or([0; PROOF_BYTES], |key| key.proof(side, nonce, message))
}

/// Connects to the first address of the host that accepts.
async fn dial(address: &str) -> io::Result<ByteStream> {
    let dialer = PeerDialer {
        tls: None,
        encryption: PeerEncryption::OnDemand,
    };
    let mut outcome = Err(io::ErrorKind::AddrNotAvailable.into());
    for resolved in dialer.resolve(address).await? {
        outcome = timeout(DIAL_TIMEOUT, dialer.dial(&resolved))
            .await
            .unwrap_or_else(|late| Err(late.into()));
        if outcome.is_ok() {
            break;
        }
    }
    outcome
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::duplex;
    use tokio::net::TcpListener;

    use super::*;

    fn roster() -> Roster {
        let members = vec![(
            NodeId(7),
            vec![
                "HTTP://Node-7:2380/".to_owned(),
                "http://10.0.0.7:2380".to_owned(),
            ],
        )];
        Roster {
            cluster: "a".to_owned(),
            cluster_id: Some(ClusterId([1; 16])),
            has_random_id: true,
            members,
        }
    }

    fn with_secret(secret: Option<&str>) -> RosterProtocol {
        RosterProtocol {
            tls: None,
            secret: secret.map(|secret| Secret::new(secret.repeat(16)).unwrap()),
            is_secret_optional: false,
            encryption: PeerEncryption::OnDemand,
        }
    }

    #[test]
    fn member_is_found_by_any_of_its_urls_in_any_spelling() {
        let found = [
            "https://node-7:2380",
            "http://10.0.0.7:2380",
            "http://node-7:2381",
        ];
        assert_eq!(
            found.map(|url| roster().member_at(&[url.to_owned()])),
            [Some(NodeId(7)), Some(NodeId(7)), None]
        );
        assert_eq!(
            roster().addresses(),
            [(NodeId(7), "node-7:2380".to_owned())]
        );
    }

    #[tokio::test]
    async fn query_succeeds_only_with_the_same_secret() {
        for (caller, member) in [None, Some("a"), Some("b")]
            .into_iter()
            .flat_map(|it| [(it, None), (it, Some("a"))])
        {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let respond = async {
                let stream = ByteStream::new(listener.accept().await.unwrap().0);
                let port = Port {
                    address: address.clone(),
                    accepts_tls: false,
                    accepts_plaintext: true,
                    protocols: quorate_etcd::Protocols::All,
                };
                with_secret(member)
                    .respond(stream, &port, false, async { Ok(roster()) })
                    .await
                    .unwrap();
            };
            let protocol = with_secret(caller);
            let (outcome, ()) = tokio::join!(protocol.ask(&address), respond);
            let refused = QueryError::Failed(format!("the member at {address}: {WRONG_SECRET}"));
            assert_eq!(
                outcome,
                if caller == member {
                    Ok(roster())
                } else {
                    Err(refused)
                }
            );
        }
    }

    #[tokio::test]
    async fn optional_secret_admits_member_without_secret_but_no_other_secret() {
        let optional = RosterProtocol {
            is_secret_optional: true,
            ..with_secret(Some("a"))
        };
        for (other, succeeds) in [(None, true), (Some("a"), true), (Some("b"), false)] {
            let other = with_secret(other);
            for (caller, member) in [(&optional, &other), (&other, &optional)] {
                let (near, far) = duplex(1024);
                let respond =
                    member.send_roster(ByteStream::new(far), false, async { Ok(roster()) });
                let (response, _) = tokio::join!(caller.request(ByteStream::new(near)), respond);
                assert_eq!(response.unwrap().is_ok(), succeeds);
            }
        }
    }

    #[tokio::test]
    async fn caller_of_last_release_gets_roster_only_while_accepted() {
        let member = with_secret(Some("a"));
        let key = member.secret.as_ref().unwrap().proving_key();
        let nonce = [7; NONCE_BYTES];
        for accepts_old in [true, false] {
            let (mut caller, far) = duplex(1024);
            let query = [nonce, key.proof(Side::Caller, &nonce, PREAMBLE)].concat();
            caller.write_all(&query).await.unwrap();
            let respond =
                member.send_roster(ByteStream::new(far), accepts_old, async { Ok(roster()) });
            respond.await.unwrap();
            let mut response = Vec::new();
            caller.read_to_end(&mut response).await.unwrap();
            assert_eq!(
                String::from_utf8_lossy(&response).contains("Node-7"),
                accepts_old
            );
        }
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_pass_neither_side(length in 0..200_u32, rest in prop::collection::vec(any::<u8>(), 0..300)) {
            let protocol = with_secret(Some("a"));
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            runtime.unwrap().block_on(async {
                let [(mut member, to_member), (mut caller, to_caller)] = [duplex(1024), duplex(1024)];
                for (stream, bytes) in [(&mut member, [&length.to_le_bytes()[..], &rest].concat()), (&mut caller, rest.clone())] {
                    stream.write_all(&bytes).await.unwrap();
                    stream.shutdown().await.unwrap();
                }
                assert!(!matches!(protocol.request(ByteStream::new(to_member)).await, Ok(Ok(_))));
                let _ = protocol.send_roster(ByteStream::new(to_caller), true, async { panic!("the roster was read") }).await;
            });
        }
    }
}
