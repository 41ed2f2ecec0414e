//! Tests of a `Client` with a member whose state machine is slow.

use std::sync::atomic::AtomicBool;

use super::*;

const SECOND: Duration = Duration::from_secs(1);
/// The time that a healthy member takes for a request.
const LATENCY: Duration = Duration::from_millis(25);

/// A member that names node 1 as the leader. While it is sick, each request fails.
struct Member {
    is_sick: AtomicBool,
    /// The time after which a request fails, and its error.
    failure: (Duration, Error),
    requests: AtomicU64,
}

#[async_trait]
impl Endpoint for Member {
    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        self.requests.fetch_add(1, Ordering::Relaxed);
        if self.is_sick.load(Ordering::Relaxed) {
            sleep(self.failure.0).await;
            return Err(self.failure.1.clone());
        }
        sleep(LATENCY).await;
        let answer = match request {
            Request::Query { .. } => return Ok(Reply::Query(encode(&0_u64)?)),
            Request::Session {
                op: SessionOp::Open { .. },
                ..
            } => SessionAnswer::Opened(SessionId::default()),
            Request::Session { .. } | Request::Keyed { .. } => {
                SessionAnswer::Answered(encode(&0_u64)?)
            }
        };
        Ok(Reply::Session(Index(1), answer))
    }

    fn leader(&self) -> Option<NodeId> {
        Some(NodeId(1))
    }
}

/// Returns a client of three members with these failures. Only the leader is sick.
fn with_sick_leader(failures: [(Duration, Error); 3]) -> (Client<Sum>, [Arc<Member>; 3]) {
    let members = failures.map(|failure| {
        Arc::new(Member {
            is_sick: AtomicBool::new(false),
            failure,
            requests: AtomicU64::new(0),
        })
    });
    members[0].is_sick.store(true, Ordering::Relaxed);
    let endpoints = (1..)
        .zip(members.clone())
        .map(|(id, member)| -> (_, Arc<dyn Endpoint>) { (NodeId(id), member) });
    let client = Client::with_config(endpoints, ClientConfig::default());
    (client, members)
}

/// Returns the failures of a stuck state machine, of a frozen process and of a restore.
fn slow_failures() -> [(Duration, Error); 4] {
    let unknown = Error::outcome_unknown("");
    let lagging = |waited| (waited, Error::Lagging { waited });
    [
        (5 * SECOND, unknown.clone()),
        (3600 * SECOND, unknown),
        lagging(5 * SECOND),
        lagging(Duration::ZERO),
    ]
}

#[tokio::test(start_paused = true)]
async fn slow_member_is_avoided_by_writes_and_queries_until_it_recovers() {
    for failure in slow_failures() {
        for is_write in [true, false] {
            let (client, members) = with_sick_leader([(); 3].map(|()| failure.clone()));
            let request = async || {
                if is_write {
                    client.execute(&1).await.unwrap();
                } else {
                    client.query(&()).await.unwrap();
                }
            };
            request().await;
            let begun = Instant::now();
            for _ in 0..1000 {
                request().await;
            }
            assert!(begun.elapsed() <= LATENCY * 1100, "{failure:?} {is_write}");
            members[0].is_sick.store(false, Ordering::Relaxed);
            members[0].requests.store(0, Ordering::Relaxed);
            sleep(70 * SECOND).await;
            for _ in 0..3 {
                request().await;
            }
            assert!(members[0].requests.load(Ordering::Relaxed) > 0);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn avoided_member_is_tried_if_no_other_member_serves() {
    let [stuck, ..] = slow_failures();
    let dead = (Duration::ZERO, Error::unreachable("a:1", "refused"));
    let (client, members) = with_sick_leader([stuck, dead.clone(), dead]);
    client.execute(&1).await.unwrap();
    for member in &members {
        member.is_sick.fetch_not(Ordering::Relaxed);
    }
    client.execute(&1).await.unwrap();
    client.query(&()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn silent_member_delays_request_by_half_an_attempt() {
    let [stuck, frozen, ..] = slow_failures();
    for failure in [stuck, frozen] {
        let (client, _) = with_sick_leader([(); 3].map(|()| failure.clone()));
        let begun = Instant::now();
        client.execute(&1).await.unwrap();
        let half = ClientConfig::default().attempt_timeout / 2;
        assert!(begun.elapsed() <= half + 3 * LATENCY, "{failure:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn refusal_after_unanswered_hedge_leaves_outcome_unknown() {
    let [_, frozen, ..] = slow_failures();
    let reason = "no permission".to_owned();
    let refusal = (4 * SECOND, Error::Refused { reason });
    let (client, members) = with_sick_leader([refusal, frozen.clone(), frozen]);
    members[0].is_sick.store(false, Ordering::Relaxed);
    client.execute(&1).await.unwrap();
    for member in &members {
        member.is_sick.store(true, Ordering::Relaxed);
    }
    assert!(client.execute(&1).await.unwrap_err().may_have_happened());
}
