//! Bounds the origins of the events that a group has received, as [`events`](crate::shard::events)
//! explains.

use quorate_consensus_api::GroupId;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::map::Map;
use crate::router::Router;
use crate::rpc::procedure::Procedure;
use crate::shard::events::Numbers;
use crate::shard::transfer::{Progress, ShardStep};

/// Bounds the origins in `group`, and returns its response. Returns `None` if the group does not
/// wait for that.
pub(crate) async fn bound(
    router: &Router,
    map: &Map,
    group: GroupId,
) -> Result<Option<Progress>, Error> {
    let request = ReadNumbers(group);
    let (_, Some(numbers)) = router.call_any_replica(map, group, request).await? else {
        return Ok(None);
    };
    let step = ShardStep::BoundOrigins(numbers);
    router.send_step(group, &step).await.map(Some)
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
