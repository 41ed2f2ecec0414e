//! The service that finalizes an upgrade. etcd has no such call, and the program `quorate` cannot
//! connect to this server.

use quorate::ReadLevel;
use tonic::{Request, Response, Status, async_trait};

use crate::grpc::status::from_admin_error;
use crate::member::MemberHandle;
use crate::wire::quoratepb::upgrade_server::Upgrade;
use crate::wire::quoratepb::{FinalizeRequest, FinalizeResponse};

#[async_trait]
impl Upgrade for MemberHandle {
    async fn finalize(
        &self,
        _: Request<FinalizeRequest>,
    ) -> Result<Response<FinalizeResponse>, Status> {
        self.require_root(ReadLevel::Linearizable).await?;
        let agreed_version = self.node().upgrade().own.machine;
        let finalized = self.node().finalize_upgrade(agreed_version).await;
        finalized.map_err(|error| from_admin_error(&error))?;
        Ok(Response::new(FinalizeResponse { agreed_version }))
    }
}
