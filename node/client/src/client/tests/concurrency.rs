//! Tests of the number of commands that a client has in flight.

use tokio::task::JoinSet;

use super::*;

const ROUND_TRIP: Duration = Duration::from_millis(60);
const CALLERS: usize = 5000;
/// The window of a session on the replicas.
const WINDOW: u64 = 1024;

/// An endpoint that responds after [`ROUND_TRIP`], and checks the sequence numbers.
struct Distant {
    response: Bytes,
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
        sleep(ROUND_TRIP).await;
        self.state.lock().unwrap().in_flight -= 1;
        Ok(Reply::Session(Index(2), answer))
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }
}

/// Lets each caller execute three commands with responses of `bytes`, and closes the client. Returns
/// the highest number of requests in flight, and the number of sessions.
async fn run(callers: usize, bytes: usize) -> (usize, u32) {
    let member = Arc::new(Distant {
        response: vec![0; bytes].into(),
        state: std::sync::Mutex::default(),
    });
    let endpoint: Arc<dyn Endpoint> = member.clone();
    let client = Client::<Sum>::with_config([(NodeId(1), endpoint)], ClientConfig::default());
    let call = |shared: Arc<Shared>| async move {
        for _ in 0..3 {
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
    assert_eq!(run(CALLERS, 100).await, (4096, 4));
}

#[tokio::test(start_paused = true)]
async fn large_responses_limit_commands_in_flight() {
    assert_eq!(run(CALLERS, 100_000).await, (512, 1));
}

#[tokio::test(start_paused = true)]
async fn few_callers_share_one_session() {
    assert_eq!(run(100, 100).await, (100, 1));
}
