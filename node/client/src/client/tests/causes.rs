//! The error of a request whose deadline passes names the cause that a member has reported.

use std::future::pending;

use futures::future::join_all;

use super::*;

/// An endpoint that fails each request with `error`, after `delay`.
struct Failing {
    error: Error,
    delay: Duration,
    /// Whether a request to open a session succeeds.
    opens_sessions: bool,
}

#[async_trait]
impl Endpoint for Failing {
    async fn ask(&self, request: Request) -> Result<Reply, Error> {
        if let Request::Session {
            op: SessionOp::Open { .. },
            ..
        } = request
            && self.opens_sessions
        {
            let opened = SessionAnswer::Opened(SessionId::default());
            return Ok(Reply::Session(Index(1), opened));
        }
        if !self.delay.is_zero() {
            sleep(self.delay).await;
        }
        Err(self.error.clone())
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }
}

/// An endpoint that never replies.
struct Silent;

#[async_trait]
impl Endpoint for Silent {
    async fn ask(&self, _: Request) -> Result<Reply, Error> {
        pending().await
    }

    fn leader(&self) -> Option<NodeId> {
        None
    }
}

const CAUSES: [Error; 2] = [Error::Busy { bytes_max: 7 }, Error::StorageFull];

fn failing(error: &Error, delay: Duration, opens_sessions: bool) -> Arc<dyn Endpoint> {
    Arc::new(Failing {
        error: error.clone(),
        delay,
        opens_sessions,
    })
}

fn client_of<const N: usize>(members: [Arc<dyn Endpoint>; N]) -> Client<Sum> {
    Client::with_config((1..).map(NodeId).zip(members), ClientConfig::default())
}

#[tokio::test(start_paused = true)]
async fn request_to_busy_or_full_member_returns_that_cause() {
    for cause in CAUSES {
        let client = client_of([failing(&cause, Duration::ZERO, true)]);
        assert_eq!(client.execute(&1).await, Err(cause.clone()));
        assert_eq!(client.query(&()).await, Err(cause.clone()));
        assert_eq!(client.close().await, Err(cause));
    }
}

#[tokio::test(start_paused = true)]
async fn attempt_without_reply_does_not_hide_cause() {
    for cause in CAUSES {
        let client = client_of([failing(&cause, Duration::ZERO, false), Arc::new(Silent)]);
        assert_eq!(client.execute(&1).await, Err(cause.clone()));
        assert_eq!(client.query(&()).await, Err(cause));
    }
}

#[tokio::test(start_paused = true)]
async fn commands_that_wait_for_session_return_cause_of_its_failure() {
    for cause in CAUSES {
        let client = client_of([failing(&cause, Duration::from_secs(1), false)]);
        for result in join_all((0..5).map(|_| client.execute(&1))).await {
            assert_eq!(result, Err(cause.clone()));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn cause_from_before_request_is_not_returned() {
    let client = client_of([failing(&Error::StorageFull, Duration::ZERO, false)]);
    assert_eq!(client.execute(&1).await, Err(Error::StorageFull));
    sleep(Duration::from_secs(1)).await;
    client.set_members([(NodeId(1), Arc::new(Silent) as Arc<dyn Endpoint>)]);
    let result = client.execute(&1).await;
    assert!(matches!(result, Err(Error::NoLeader { .. })), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn read_at_missing_index_names_that_index() {
    let index = Index(99);
    let waited = ClientConfig::default().request_timeout;
    let reported = Error::IndexNotReached {
        index,
        waited: Duration::ZERO,
    };
    let result = client_of([failing(&reported, Duration::ZERO, false)])
        .query_at(ReadLevel::AtLeast(index), &())
        .await;
    assert_eq!(result, Err(Error::IndexNotReached { index, waited }));
}

#[tokio::test(start_paused = true)]
async fn read_without_reply_names_index_only_if_member_may_still_wait() {
    let index = Index(99);
    let level = ReadLevel::AtLeast(index);
    let result = client_of([Arc::new(Silent)]).query_at(level, &()).await;
    assert!(matches!(result, Err(Error::NoLeader { .. })), "{result:?}");

    let waited = Duration::from_secs(2);
    let member: Arc<dyn Endpoint> = Arc::new(Silent);
    let config = ClientConfig::default().request_timeout(waited);
    let client = Client::<Sum>::with_config([(NodeId(1), member)], config);
    let result = client.query_at(level, &()).await;
    assert_eq!(result, Err(Error::IndexNotReached { index, waited }));
}
