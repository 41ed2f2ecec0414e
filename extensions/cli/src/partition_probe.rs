//! Recognises a cluster with partitions, also in a build without `quorate-partitions`.

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use quorate::client::{ClientCredentials, ExtensionClient, ExtensionRequest};
use serde::{Deserialize, Serialize};

/// Names the extension for operators of `quorate-partitions`. No request of this type is sent.
#[derive(Serialize, Deserialize)]
struct PartitionsAdminRequest;

impl ExtensionRequest for PartitionsAdminRequest {
    const EXTENSION: &'static str = "partitions-admin";
    type Response = ();
}

/// Returns whether any of `endpoints` serves partitions, or `None` if no endpoint responds.
pub(crate) async fn serves_partitions(
    cluster: &str,
    endpoints: &[&str],
    credentials: &ClientCredentials,
) -> Option<bool> {
    let ask = async |endpoint: &&str| {
        ExtensionClient::<PartitionsAdminRequest>::new(cluster, [*endpoint], credentials.clone())
            .is_served()
            .await
    };
    let mut responses: FuturesUnordered<_> = endpoints.iter().map(ask).collect();
    let mut is_served = None;
    while let Some(response) = responses.next().await {
        match response {
            Ok(true) => return Some(true),
            Ok(false) => is_served = Some(false),
            Err(_) => {}
        }
    }
    is_served
}
