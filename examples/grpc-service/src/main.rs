//! A replicated counter with its own gRPC server, which has the TLS and the credentials of the
//! cluster's clients.
//!
//! ```text
//! cargo run -p grpc-service -- dev --grpc-listen 50051
//! grpcurl -plaintext -proto examples/grpc-service/counter.proto -d '{"value": 5}' 127.0.0.1:50052 counter.Counter/Add
//! ```

use std::process::ExitCode;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use quorate::{ApplyContext, Node, Queryable, Raft, StateMachine, snapshot_with_serde};
use quorate_service::{Context, OwnListener, Service, ServiceError, Stopping, grpc};
use tokio::time::{MissedTickBehavior, interval};
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use self::proto::counter_server::{self, CounterServer};
use self::proto::{Amount, Total, WatchRequest};

#[allow(
    clippy::pedantic,
    unreachable_pub,
    unused_qualifications,
    reason = "generated"
)]
mod proto {
    tonic::include_proto!("counter");
}

#[derive(Clone, Default, serde::Serialize, serde::Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, _: ApplyContext, amount: u64) -> u64 {
        self.0 = self.0.saturating_add(amount);
        self.0
    }

    snapshot_with_serde!();
}

impl Queryable for Counter {
    type Query = ();
    type Answer = u64;

    fn query(&self, (): ()) -> u64 {
        self.0
    }
}

#[derive(clap::Args)]
struct Flags {
    /// The address for gRPC, such as 0.0.0.0:50051. Off by default
    #[arg(long, value_name = "ADDR")]
    grpc_listen: Option<String>,
}

struct Api {
    node: Node<Counter>,
    stopping: Stopping,
}

#[tonic::async_trait]
impl counter_server::Counter for Api {
    type WatchStream = BoxStream<'static, Result<Total, Status>>;

    async fn add(&self, request: Request<Amount>) -> Result<Response<Total>, Status> {
        let total = self.node.propose(request.get_ref().value).await;
        let value = total.map_err(grpc::status)?;
        Ok(Response::new(Total { value }))
    }

    async fn watch(&self, _: Request<WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let mut ticks = interval(Duration::from_secs(1));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let totals = stream::unfold((self.node.clone(), ticks), |(node, mut ticks)| async {
            ticks.tick().await;
            let total = node.read(|counter| Total { value: counter.0 }).await;
            Some((total.map_err(grpc::status), (node, ticks)))
        });
        // The stream must not delay the stop.
        let end = self.stopping.wait();
        Ok(Response::new(totals.take_until(end).boxed()))
    }
}

async fn serve_grpc(
    Context { node, stopping, .. }: Context<Counter, Flags>,
    listener: OwnListener,
) -> Result<(), ServiceError> {
    let api = CounterServer::new(Api { node, stopping });
    let reading = &["/counter.Counter/Watch"];
    grpc::serve(Server::builder(), api, listener, reading).await
}

fn main() -> ExitCode {
    Service::in_memory("grpc-service", Counter::default)
        .engine::<Raft>()
        .about("A replicated counter with a gRPC interface")
        .flags::<Flags>()
        .server("--grpc-listen", |flags| flags.grpc_listen, serve_grpc)
        .run()
}
