//! Tests of `Client` against mock endpoints.

mod causes;
mod concurrency;
mod keys;
mod slow_members;

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use quorate_consensus_api::{ApplyContext, Prng, SessionId, StateMachine, snapshot_with_serde};
use tokio::time::{Instant, sleep};

use super::*;

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Sum(u64);

impl StateMachine for Sum {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _at: ApplyContext, add: u64) -> u64 {
        self.0 += add;
        self.0
    }

    snapshot_with_serde!();
}

impl Queryable for Sum {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

/// An endpoint that opens only a single session and fails every command with `SessionExpired`. The
/// first command fails after `FIRST_REPLY_DELAY`.
#[derive(Default)]
struct ExpiringSessions {
    opened: AtomicU64,
    commands: AtomicU64,
}

const FIRST_REPLY_DELAY: Duration = Duration::from_secs(20);

#[async_trait]
impl Endpoint for ExpiringSessions {
    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        let session = SessionId::default();
        match request {
            Request::Session {
                op: SessionOp::Command { .. },
                ..
            } => {
                if self.commands.fetch_add(1, Ordering::Relaxed) == 0 {
                    sleep(FIRST_REPLY_DELAY).await;
                }
                Err(Error::SessionExpired { session })
            }
            _ if self.opened.fetch_add(1, Ordering::Relaxed) == 0 => {
                Ok(Reply::Session(Index(1), SessionAnswer::Opened(session)))
            }
            _ => std::future::pending().await,
        }
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }
}

#[tokio::test(start_paused = true)]
async fn expired_session_reopening_respects_deadline() {
    let member: Arc<dyn Endpoint> = Arc::new(ExpiringSessions::default());
    let minute = Duration::from_secs(60);
    let config = ClientConfig {
        attempt_timeout: minute,
        session_timeout: minute,
        ..ClientConfig::default()
    };
    let client = Client::<Sum>::with_config([(NodeId(1), member)], config.clone());
    let other = client.clone();
    let begun = Instant::now();
    let first = tokio::spawn(async move { (client.execute(&1).await, begun.elapsed()) });
    sleep(FIRST_REPLY_DELAY / 2).await;
    let second = tokio::spawn(async move { other.execute(&1).await });
    let (ended, after) = first.await.unwrap();
    assert!(matches!(ended, Err(Error::NoLeader { .. })), "{ended:?}");
    assert!(
        after <= config.request_timeout + Duration::from_millis(10),
        "the request ended after {after:?}"
    );
    assert!(second.await.unwrap().is_err());
}

/// An endpoint with a fixed round-trip time. Records the expiry of each session, which follows the
/// timeout that the client requested.
struct HighLatency {
    round_trip: Duration,
    expiries: std::sync::Mutex<Vec<Instant>>,
}

#[async_trait]
impl Endpoint for HighLatency {
    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        sleep(self.round_trip).await;
        let session = SessionId::default();
        let mut expiries = self.expiries.lock().unwrap();
        if let Request::Session {
            op: SessionOp::Open { idle_max_ms },
            ..
        } = request
        {
            expiries.push(Instant::now() + Duration::from_millis(idle_max_ms));
            return Ok(Reply::Session(Index(1), SessionAnswer::Opened(session)));
        }
        if expiries
            .last()
            .is_none_or(|expiry| *expiry <= Instant::now())
        {
            return Err(Error::SessionExpired { session });
        }
        Ok(Reply::Session(
            Index(2),
            SessionAnswer::Answered(encode(&7_u64)?),
        ))
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }
}

#[tokio::test(start_paused = true)]
async fn session_timeout_below_round_trip_reopens_once() {
    for (idle_max_ms, round_trip_ms, sessions) in
        [(1, 2, 2), (1, 5000, 2), (100, 100, 2), (101, 100, 1)]
    {
        let [session_timeout, round_trip] = [idle_max_ms, round_trip_ms].map(Duration::from_millis);
        let member = Arc::new(HighLatency {
            round_trip,
            expiries: Vec::new().into(),
        });
        let config = ClientConfig {
            session_timeout,
            ..ClientConfig::default()
        };
        let client =
            Client::<Sum>::with_config([(NodeId(1), member.clone() as Arc<dyn Endpoint>)], config);
        assert_eq!(client.execute(&7).await, Ok(7));
        assert_eq!(
            member.expiries.lock().unwrap().len(),
            sessions,
            "{session_timeout:?}, {round_trip:?}"
        );
    }
}

/// An endpoint that opens a session after `OPENED_AFTER` and never replies to other requests.
struct Slow;

const OPENED_AFTER: Duration = Duration::from_secs(20);

#[async_trait]
impl Endpoint for Slow {
    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        if !matches!(
            request,
            Request::Session {
                op: SessionOp::Open { .. },
                ..
            }
        ) {
            return std::future::pending().await;
        }
        sleep(OPENED_AFTER).await;
        Ok(Reply::Session(
            Index(1),
            SessionAnswer::Opened(SessionId::default()),
        ))
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }
}

fn slow() -> (Client<Sum>, ClientConfig) {
    let member: Arc<dyn Endpoint> = Arc::new(Slow);
    let config = ClientConfig {
        attempt_timeout: Duration::from_secs(60),
        ..ClientConfig::default()
    };
    (
        Client::with_config([(NodeId(1), member)], config.clone()),
        config,
    )
}

/// Returns the error of `ask`, and asserts that `ask` ends by its deadline.
async fn error_by_deadline<T>(
    config: &ClientConfig,
    ask: impl Future<Output = Result<T, Error>>,
) -> Error {
    let asked = timeout(config.request_timeout + Duration::from_millis(10), ask).await;
    asked
        .expect("the request ends by its deadline")
        .err()
        .expect("no member responds")
}

/// Waiting for the session and closing it share one deadline.
#[tokio::test(start_paused = true)]
async fn close_during_session_open_respects_deadline() {
    let (client, config) = slow();
    let other = client.clone();
    let opening = tokio::spawn(async move { other.execute(&1).await });
    sleep(OPENED_AFTER / 2).await;
    let error = error_by_deadline(&config, client.close()).await;
    assert!(matches!(error, Error::NoLeader { .. }), "{error:?}");
    assert!(opening.await.unwrap().is_err());
}

/// A command that is opening the session holds the lock forever if its future is no longer polled.
#[tokio::test(start_paused = true)]
async fn request_behind_unpolled_session_open_respects_deadline() {
    let (client, config) = slow();
    let mut opening = pin!(client.execute(&1));
    assert!(opening.as_mut().now_or_never().is_none());
    for error in [
        error_by_deadline(&config, client.close()).await,
        error_by_deadline(&config, client.execute(&2)).await,
    ] {
        assert!(matches!(error, Error::NoLeader { .. }), "{error:?}");
    }
}

#[tokio::test]
async fn wrong_address_is_reported_as_unreachable() {
    // Bound, but not listening.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    let config = ClientConfig {
        request_timeout: Duration::from_secs(1),
        ..ClientConfig::default()
    };
    let client =
        Client::<Sum>::with_config(Remote::members("sums", [(1_u64, address.clone())]), config);
    for error in [
        client.execute(&1).await.unwrap_err(),
        client.query(&()).await.unwrap_err(),
    ] {
        let outcome = error.to_string();
        assert!(
            outcome.starts_with(&format!("no member answers at {address}: ")),
            "{outcome}"
        );
        assert!(!outcome.contains("the node has stopped"), "{outcome}");
    }
}

#[tokio::test]
async fn option_out_of_range_is_refused_by_name() {
    let member: Arc<dyn Endpoint> = Arc::new(ExpiringSessions::default());
    let config = ClientConfig {
        attempt_timeout: Duration::ZERO,
        ..ClientConfig::default()
    };
    let refused = Client::<Sum>::with_config([(NodeId(1), member)], config)
        .query(&())
        .await
        .unwrap_err();
    let text = "attempt_timeout is 0ns; it may be";
    assert!(
        matches!(&refused, Error::Refused { reason } if reason.contains(text)),
        "{refused}"
    );
}

/// An endpoint that fails at random. Its session expires at any time, and it applies each sequence
/// number of a session once.
struct Faulty(std::sync::Mutex<FaultyState>);

#[derive(Default)]
struct FaultyState {
    prng: Prng,
    /// Number of sessions that were opened.
    sessions: u64,
    /// The session and the sequence number of each applied command.
    applied: BTreeSet<(u64, u64)>,
}

#[async_trait]
impl Endpoint for Faulty {
    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        let mut state = self.0.lock().unwrap();
        let session = SessionId::default();
        let Request::Session {
            op: SessionOp::Command { sequence, .. },
            ..
        } = request
        else {
            state.sessions += 1;
            return Ok(Reply::Session(Index(1), SessionAnswer::Opened(session)));
        };
        let command = (state.sessions, sequence);
        match state.prng.below(8) {
            0 => {
                state.applied.insert(command);
                Ok(Reply::Session(
                    Index(2),
                    SessionAnswer::Answered(encode(&7_u64)?),
                ))
            }
            1 => {
                state.applied.insert(command);
                Err(Error::outcome_unknown("the response was lost"))
            }
            2 => Err(Error::outcome_unknown("the request was lost")),
            3 => Err(Error::SessionExpired { session }),
            4 => Err(Error::Refused {
                reason: "no permission".to_owned(),
            }),
            5 => Err(Error::unreachable("node-1:6400", "connection refused")),
            _ => Err(Error::NoLeader {
                waited: Duration::ZERO,
                removed: None,
            }),
        }
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }
}

#[tokio::test(start_paused = true)]
async fn command_with_faulty_member_is_applied_at_most_once() {
    let config = ClientConfig::default().request_timeout(Duration::from_millis(200));
    let mut renumbered = 0;
    for seed in 0..500 {
        let member = Arc::new(Faulty(
            FaultyState {
                prng: Prng(seed),
                ..FaultyState::default()
            }
            .into(),
        ));
        let endpoint: Arc<dyn Endpoint> = member.clone();
        let client = Client::<Sum>::with_config([(NodeId(1), endpoint)], config.clone());
        let outcome = client.execute(&7).await;
        let allowed_counts = match &outcome {
            Ok(_) => 1..=1,
            Err(error) if error.may_have_happened() => 0..=1,
            Err(_) => 0..=0,
        };
        let state = member.0.lock().unwrap();
        let applied = &state.applied;
        assert!(
            allowed_counts.contains(&applied.len()),
            "seed {seed}: {outcome:?}, applied as {applied:?}"
        );
        renumbered += usize::from(state.sessions > 1);
    }
    assert!(renumbered > 0, "no command got a new sequence number");
}
