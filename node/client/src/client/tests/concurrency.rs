//! Tests of the number of commands that a client has in flight.

use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use super::*;

const ROUND_TRIP: Duration = Duration::from_millis(60);
const CALLERS: usize = 5000;
/// The window of a session on the replicas.
const WINDOW: u64 = 1024;

/// An endpoint that responds after `latency`, and checks the sequence numbers.
struct Distant {
    response: Bytes,
    latency: Duration,
    /// Has a permit for each request that may run at the same time.
    slots: Semaphore,
    state: std::sync::Mutex<DistantState>,
}

#[derive(Default)]
struct DistantState {
    opened: u32,
    closed: u32,
    applied: BTreeSet<(SessionId, u64)>,
    in_flight: usize,
    in_flight_max: usize,
}

impl Distant {
    fn new(response_bytes: usize) -> Self {
        Self {
            response: vec![0; response_bytes].into(),
            latency: ROUND_TRIP,
            slots: Semaphore::new(CALLERS),
            state: std::sync::Mutex::default(),
        }
    }

    fn receive(&self, op: SessionOp) -> SessionAnswer {
        let mut state = self.state.lock().unwrap();
        state.in_flight += 1;
        state.in_flight_max = state.in_flight_max.max(state.in_flight);
        match op {
            SessionOp::Open { .. } => {
                state.opened += 1;
                SessionAnswer::Opened(SessionId {
                    index: Index(1),
                    offset: state.opened,
                })
            }
            SessionOp::Close { .. } => {
                state.closed += 1;
                SessionAnswer::Closed
            }
            SessionOp::Command {
                session,
                sequence,
                acknowledged,
            } => {
                assert!((acknowledged..acknowledged + WINDOW).contains(&sequence));
                assert!(state.applied.insert((session, sequence)));
                SessionAnswer::Answered(self.response.clone())
            }
        }
    }
}

#[async_trait]
impl Endpoint for Distant {
    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        let Request::Session { op, .. } = request else {
            panic!("{request:?}");
        };
        let answer = self.receive(op);
        let _slot = self.slots.acquire().await.unwrap();
        sleep(self.latency).await;
        self.state.lock().unwrap().in_flight -= 1;
        Ok(Reply::Session(Index(2), answer))
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }
}

/// Lets each caller execute four commands, and closes the client. Returns the highest number of
/// requests in flight, and the number of sessions. Fails if a command is sent twice.
async fn run(callers: usize, member: Distant) -> (usize, u32) {
    let member = Arc::new(member);
    let endpoint: Arc<dyn Endpoint> = member.clone();
    let client = Client::<Sum>::with_config([(NodeId(1), endpoint)], ClientConfig::default());
    let call = |shared: Arc<Shared>| async move {
        for _ in 0..4 {
            shared.execute(Bytes::new()).await.unwrap();
        }
    };
    let tasks: JoinSet<()> = (0..callers).map(|_| call(client.shared.clone())).collect();
    tasks.join_all().await;
    client.close().await.unwrap();
    let state = member.state.lock().unwrap();
    assert_eq!(state.closed, state.opened);
    (state.in_flight_max, state.opened)
}

#[tokio::test(start_paused = true)]
async fn small_commands_fill_four_sessions() {
    assert_eq!(run(CALLERS, Distant::new(100)).await, (4096, 4));
}

#[tokio::test(start_paused = true)]
async fn large_responses_limit_commands_in_flight() {
    assert_eq!(run(CALLERS, Distant::new(100_000)).await, (512, 1));
}

/// With 4,096 commands in flight, an attempt would take 8 s, and time out.
#[tokio::test(start_paused = true)]
async fn slow_member_that_serves_128_requests_gets_no_retry() {
    let member = Distant {
        latency: Duration::from_millis(250),
        slots: Semaphore::new(128),
        ..Distant::new(100)
    };
    let (in_flight_max, _) = run(CALLERS, member).await;
    assert!(in_flight_max <= 1024, "{in_flight_max}");
}

#[tokio::test(start_paused = true)]
async fn few_callers_share_one_session() {
    assert_eq!(run(100, Distant::new(100)).await, (100, 1));
}
