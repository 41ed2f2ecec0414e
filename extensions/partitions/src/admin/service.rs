//! [`AdminService`]: executes the requests of operators on a host.

use bytes::Bytes;
use quorate_client::{Extension, Permission};
use quorate_consensus_api::Payload;

use crate::admin::protocol::{AdminRequest, Description, RestoreStep};
use crate::error::Error;
use crate::handle::AnyPartitions;
use crate::import::{self, ImportStage};
use crate::map::plan::Move;
use crate::report::Report;
use crate::router::Router;
use crate::shard::request::encode_with_header;
use crate::{export, upload};

/// Maximum bytes of a request. The largest requests are a batch of chunks, and a plan.
const REQUEST_BYTES_MAX: usize = 4 << 20;

/// The extension of a client listener that serves [`PartitionsAdmin`](crate::PartitionsAdmin).
pub(crate) struct AdminService(pub(crate) AnyPartitions);

impl Extension for AdminService {
    type Request = AdminRequest;

    fn request_bytes_max(&self) -> usize {
        REQUEST_BYTES_MAX
    }

    fn permission(&self, request: &AdminRequest) -> Permission {
        request.permission()
    }

    async fn handle(&self, request: AdminRequest, _: Permission) -> Result<Bytes, Error> {
        execute(&self.0, request).await
    }
}

/// Executes a request, and encodes its result.
pub(super) async fn execute(
    partitions: &AnyPartitions,
    request: AdminRequest,
) -> Result<Bytes, Error> {
    let router = partitions.router();
    match request {
        AdminRequest::Report => Err(Error::refused(
            "this client is older than 0.1.3; upgrade it",
        )),
        AdminRequest::ReportWithImpediments => encode(
            partitions
                .report()
                .await
                .map(Report::with_impediments_apart),
        ),
        AdminRequest::CurrentMap => {
            encode(partitions.current_map().await.map(|map| (*map).clone()))
        }
        AdminRequest::Plan => encode(partitions.plan().await),
        AdminRequest::Describe => encode(Ok(Description {
            cluster: router.context.map_replica().cluster().to_string(),
            service: router.context.partition_type.name().to_owned(),
            is_table: router.context.partition_type.is_table(),
            now_ms: router.context.clock.wall().0,
        })),
        AdminRequest::Split(at) => encode(partitions.split(at).await),
        AdminRequest::Move(Move { group, from, to }) => {
            encode(partitions.move_replica(group, from, to).await)
        }
        AdminRequest::Run(plan) => encode(partitions.run(&plan).await),
        AdminRequest::TransferLeader { group, to } => {
            encode(partitions.transfer_leader(group, to).await)
        }
        AdminRequest::AddHost { host, address } => encode(partitions.add_host(host, address).await),
        AdminRequest::SetCopies(copies) => encode(partitions.set_copies(copies).await),
        AdminRequest::Drain(host) => encode(partitions.drain(host).await),
        AdminRequest::RemoveHost(host) => encode(partitions.remove_host(host).await),
        AdminRequest::BeginExport { after } => encode(export::begin(router, after.as_ref()).await),
        AdminRequest::ReadExport { export, number } => {
            encode(export::read(router, &export, number).await)
        }
        AdminRequest::ReadInherited { export, number } => {
            encode(export::read_inherited(router, &export, number).await)
        }
        AdminRequest::CheckGroupVersion(version) => {
            encode(upload::check_version(router, version).await)
        }
        AdminRequest::BeginUpload { bytes } => encode(upload::begin(router, bytes).await),
        AdminRequest::WriteUpload {
            upload,
            offset,
            chunk,
        } => encode(upload::write(router, &upload, offset, chunk).await),
        AdminRequest::ConvertUpload(upload) => encode(upload::convert(router, &upload).await),
        AdminRequest::EndExport(export) => {
            export::end(router, &export).await;
            encode(Ok(()))
        }
        AdminRequest::Import { id, step } => execute_import(router, id, step).await,
        AdminRequest::ReplaceHost { old, new, address } => {
            encode(partitions.replace_host(old, new, address).await)
        }
        AdminRequest::PlanRecovery(lost) => encode(partitions.plan_recovery(lost).await),
        AdminRequest::Recover(plan) => encode(partitions.unsafe_recover(&plan).await),
        AdminRequest::CheckFormat(format) => encode(import::check_format(router, format).await),
        AdminRequest::MigratePage { span, migration } => {
            encode(import::migrate(router, &span, migration).await)
        }
    }
}

async fn execute_import(router: &Router, id: u64, step: RestoreStep) -> Result<Bytes, Error> {
    let is_open = |stage| stage == ImportStage::Opened;
    match step {
        RestoreStep::Begin(span) => encode(import::begin(router, id, &span).await.map(is_open)),
        RestoreStep::Write {
            image,
            number,
            chunk,
        } => encode(import::write(router, id, &image, number, &[chunk]).await),
        RestoreStep::WriteBatch {
            image,
            first,
            chunks,
        } => encode(import::write(router, id, &image, first, &chunks).await),
        RestoreStep::Load(image) => encode(import::load(router, id, &image).await),
        RestoreStep::Inherit(span, part) => encode(import::inherit(router, id, &span, part).await),
        RestoreStep::Open(span) => encode(import::open(router, id, &span).await),
        RestoreStep::Abort(span) => encode(import::abort(router, id, &span).await),
        RestoreStep::AllowSplits(span) => {
            encode(import::allow_splits(router, id, &span).await.map(is_open))
        }
    }
}

fn encode(result: Result<impl Payload, Error>) -> Result<Bytes, Error> {
    encode_with_header(&[], &result?)
        .map_err(|error| Error::unknown(format!("the result cannot be encoded: {error}")))
}
