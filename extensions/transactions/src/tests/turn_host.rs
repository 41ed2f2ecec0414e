//! [`SimulatedTurnHost`]: the connection from a remote table to the host that queues its
//! transactions, with latency and faults.

use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, pending};
use quorate_consensus_api::Time;
use quorate_partitions::Error;

use super::faulty_route::{FaultyRoute, Mechanism};
use crate::Table;
use crate::route::TurnHost;
use crate::time::within;
use crate::turn_protocol::{TurnAction, TurnRequest, TurnResponse};

/// The time that a message takes between a client and its host.
const LATENCY: Duration = Duration::from_micros(200);

/// A fault that is injected into one request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum RequestFault {
    /// The request is not sent, and the client knows that.
    Refuse,
    /// The connection breaks before the host gets the request.
    LoseRequest,
    /// The connection breaks while the host executes the request, and the host drops its future.
    Interrupt,
    LoseResponse,
    /// The client gets an error at once, and the host gets the request later.
    Delay,
}

/// A host in the process of its client.
pub(super) struct SimulatedTurnHost {
    pub(super) host: Table,
    /// The source of the fault settings and of random numbers.
    pub(super) route: FaultyRoute,
}

impl SimulatedTurnHost {
    fn choose_fault(&self) -> Option<RequestFault> {
        use RequestFault::{Delay, Interrupt, LoseRequest, LoseResponse, Refuse};
        let one_in = self.route.command_faults.lock().unwrap().one_in;
        let mut random = self.route.random.lock().unwrap();
        random
            .pick(&[Refuse, LoseRequest, Interrupt, LoseResponse, Delay])
            .copied()
            .filter(|_| random.one_in(one_in))
    }

    /// Returns a random time of up to half of `lock_timeout`. Short times are more likely.
    fn random_delay(&self) -> Duration {
        let halvings = self.route.random.lock().unwrap().below(8) + 1;
        self.host.coordinator().config().lock_timeout / (1 << halvings)
    }

    async fn exchange(&self, request: TurnRequest) -> Result<TurnResponse, Error> {
        let process = self.route.process.clone();
        let host = self.host.clone();
        let fault = self.choose_fault();
        let mechanism = match (&request.action, fault) {
            (TurnAction::Commit { .. }, None) => Some(Mechanism::HostedCommit),
            (TurnAction::Commit { .. }, Some(RequestFault::LoseResponse)) => {
                Some(Mechanism::SilentTurnHost)
            }
            _ => None,
        };
        self.route
            .command_faults
            .lock()
            .unwrap()
            .mechanisms
            .extend(mechanism);
        let delay = if fault == Some(RequestFault::Delay) {
            self.random_delay()
        } else {
            LATENCY
        };
        // A host continues a request whose caller has stopped waiting.
        let start = || {
            tokio::spawn(async move {
                process.sleep(delay).await;
                let response = host.coordinator().serve_turn_request(request).await;
                process.sleep(LATENCY).await;
                response
            })
        };
        match fault {
            None => match start().await {
                Ok(response) => return Ok(response),
                Err(_) => pending().await,
            },
            Some(RequestFault::Refuse) => {
                return Err(Error::Unavailable {
                    reason: "refused".into(),
                });
            }
            Some(RequestFault::LoseRequest) => {}
            Some(RequestFault::Interrupt) => {
                let task = start();
                self.route.process.sleep(self.random_delay()).await;
                task.abort();
            }
            Some(RequestFault::LoseResponse) => drop(start().await),
            Some(RequestFault::Delay) => drop(start()),
        }
        Err(Error::OutcomeUnknown {
            reason: format!("{fault:?}"),
        })
    }
}

impl TurnHost for SimulatedTurnHost {
    fn request(
        &self,
        request: TurnRequest,
        deadline: Time,
    ) -> BoxFuture<'_, Result<TurnResponse, Error>> {
        async move {
            let response = within(
                &self.route.process.clock(),
                deadline,
                self.exchange(request),
            )
            .await;
            response.unwrap_or_else(|| {
                Err(Error::OutcomeUnknown {
                    reason: "timeout".into(),
                })
            })
        }
        .boxed()
    }
}
