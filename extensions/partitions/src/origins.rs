//! Bounds the origins of the events that a group has received, as [`events`](crate::shard::events)
//! explains.

use quorate_consensus_api::{GroupId, Index};
use quorate_node::ReadLevel;
use serde::{Deserialize, Serialize};

use crate::erased::ShardHandle;
use crate::error::Error;
use crate::map::Map;
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::shard::events::Numbers;
use crate::shard::transfer::{Progress, ShardStep};
use crate::span::Span;

/// Returns the numbers of the events that `group` has received, or `None` if the group does not wait
/// for their bound.
pub(crate) async fn received(
    router: &Router,
    map: &Map,
    group: GroupId,
) -> Result<Option<Numbers>, Error> {
    let (_, numbers) = router
        .call_any_replica(map, group, ReadNumbers(group))
        .await?;
    Ok(numbers)
}

/// Bounds the origins in `group` at the `received` events.
pub(crate) async fn bound(
    router: &Router,
    group: GroupId,
    received: Numbers,
) -> Result<Progress, Error> {
    router
        .send_step(group, &ShardStep::BoundOrigins(received))
        .await
}

/// Returns the reason why the pages of the `sealed` keys of `replica` may have lacked events, if
/// there is one. Late acknowledgements may have removed some of the `received` events since.
pub(crate) async fn find_loss(
    router: &Router,
    replica: &ShardHandle,
    sealed: &Span,
    received: &Numbers,
) -> Result<Option<Error>, Error> {
    let remedy = "let `copy_range` return the pending events of its keys, with their numbers";
    let Some(numbers_in) = router.context.numbers_in.get() else {
        let pending = replica.read_at(ReadLevel::AtLeast(Index::ZERO), |shard| {
            shard.pending_events()
        });
        let pending = pending
            .await?
            .map_err(|failure| Error::unavailable(failure.0))?;
        return Ok((pending.is_some() && received.is_none()).then(|| {
            Error::refused(format!(
                "no page of the keys {sealed} has an event, and this host cannot tell whether one should; run `deliver_outbox` on every host, and {remedy}"
            ))
        }));
    };
    let pending = numbers_in(replica.clone(), sealed.clone()).await?;
    let mut ends = pending.into_iter().flat_map(|it| [*it.start(), *it.end()]);
    let missing = ends.find(|end| !received.as_ref().is_some_and(|it| it.contains(end)));
    Ok(missing.map(|sequence| {
        Error::refused(format!("no page of the keys {sealed} has event {sequence} of the outbox; check `event_key`, and {remedy}"))
    }))
}

/// The request for the numbers of the events that this group has received, if it waits for them.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReadNumbers(GroupId);

impl Procedure for ReadNumbers {
    const ID: u16 = 60;

    type Output = Option<Numbers>;

    async fn serve(self, router: &Router) -> Result<Option<Numbers>, Error> {
        let Self(group) = self;
        let replica = router.replica_with_leader(group)?;
        let numbers = replica.read(|shard| shard.received_events()).await?;
        numbers.map_err(|failure| {
            Error::unavailable(format!(
                "the outbox of group {group} cannot be read: {failure}"
            ))
        })
    }
}
