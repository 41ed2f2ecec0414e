//! The first start of a member that was added to an existing cluster: it learns its identity from
//! its peers.
//!
//! The peers respond with a [`Roster`], from which the member creates its [`Origin`].

use std::time::Duration;

use quorate::machine::Index;
use quorate::offline::Survivor;
use quorate_net::LogThrottle;
use quorate_text::shell_word;
use tokio::time::sleep;

use super::directory::DataDirectory;
use super::origin::{Evidence, Origin};
use super::roster::{QueryError, Roster, RosterProtocol};
use crate::flags::Settings;

/// Backoff after a round of queries without a result.
const BACKOFF: Duration = Duration::from_millis(500);
/// Maximum number of different problems that are logged in an hour.
const PROBLEMS_MAX: usize = 16;

/// Returns whether an earlier start has tried to join, and has received no entry. Its origin may be
/// wrong or outdated.
pub(super) async fn is_unfinished(saved: &Origin, directory: &DataDirectory) -> bool {
    let is_empty = |log: Survivor| log.log().last() == Index::ZERO;
    saved.joins
        && saved.evidence != Evidence::Log
        && (!directory.has_log() || Survivor::open(directory.log()).await.is_ok_and(is_empty))
}

/// Asks the members in `--initial-cluster` until they list this member. Sets the empty log of an
/// `unfinished` join aside if the identity has changed.
pub(super) async fn learn_origin(
    settings: &Settings,
    unfinished: Option<Origin>,
    directory: &DataDirectory,
    protocol: &RosterProtocol,
) -> Result<Origin, String> {
    let given = Origin {
        joins: true,
        has_random_id: false,
        ..Origin::from_flags(settings)?
    };
    let peers = given.peer_addresses();
    if peers.is_empty() {
        return Err("--initial-cluster-state=existing needs the other members in --initial-cluster, as `etcdctl member add` prints them".to_owned());
    }
    let mut problems = LogThrottle::new(PROBLEMS_MAX);
    let origin = loop {
        let problem = match protocol.ask_any(&peers).await {
            Ok(roster) => {
                if let Some(origin) = origin_in(&roster, settings) {
                    break origin;
                }
                let name = shell_word(&settings.announcement.name);
                let urls = shell_word(&settings.announcement.peer_urls.join(","));
                format!(
                    "the cluster has no member at {urls}; run `etcdctl member add {name} --peer-urls={urls}`, or correct \
                     --initial-advertise-peer-urls"
                )
            }
            Err(QueryError::Unsupported) => {
                tracing::warn!(
                    "the connections to the other members are closed at once, for example by a proxy; so this member relies on \
                     --initial-cluster-token and --initial-cluster, which must be those of the cluster"
                );
                break unfinished
                    .clone()
                    .filter(|saved| saved.evidence == Evidence::Peer)
                    .unwrap_or(given);
            }
            Err(QueryError::Failed(problem) | QueryError::Unreachable(problem)) => problem,
        };
        if problems.may_log(problem.clone()).is_some() {
            tracing::warn!(
                "member {} cannot join yet: {problem}",
                settings.announcement.name
            );
        }
        sleep(BACKOFF).await;
    };
    if unfinished.is_some_and(|saved| !saved.has_identity_of(&origin)) {
        directory.set_log_aside()?;
    }
    Ok(origin)
}

/// Returns the origin of the member of `roster` that has a peer URL of this member.
pub(super) fn origin_in(roster: &Roster, settings: &Settings) -> Option<Origin> {
    let id = roster.member_at(&settings.announcement.peer_urls)?;
    Some(Origin {
        cluster: roster.cluster.clone(),
        id,
        joins: true,
        members: roster.addresses(),
        evidence: Evidence::Peer,
        has_random_id: roster.has_random_id,
        was_forced: false,
    })
}
