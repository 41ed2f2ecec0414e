//! The page `/metrics`: the series of etcd's alert rules and dashboard, and the gauges of the
//! health model.

use quorate::runtime::Role;
use quorate_node::internal::{Exposition, MetricValue, NodeInternals};
use quorate_program::usage::Usage;
use tokio::task::spawn_blocking;

use crate::member::availability::has_leader;
use crate::member::{LOCAL, MemberHandle, VERSION};
use crate::state::State;

/// Renders all metrics in Prometheus' text format. Returns `None` if the node has stopped.
pub(super) async fn render(member: &MemberHandle) -> Option<String> {
    let mut page = Exposition::default();
    append_store(&mut page, member).await?;
    append_server(&mut page, member).await?;
    member.feeds().meters().render(&mut page);
    member.grpc_metrics().render(&mut page);
    if let Ok(Some(usage)) = spawn_blocking(Usage::now).await {
        append_process(&mut page, &usage);
    }
    for gauge in member.node().health().await.gauges() {
        for (labels, value) in gauge.samples {
            page.sample(gauge.name, gauge.help, &labels, MetricValue::gauge(value));
        }
    }
    Some(page.into_text())
}

async fn append_store(page: &mut Exposition, member: &MemberHandle) -> Option<()> {
    let read = |state: &State| {
        let contents = state.store.contents();
        (
            state.size_bytes(),
            contents.revision(),
            contents.compacted(),
        )
    };
    let (size_bytes, revision, compacted) = member.read(LOCAL, read).await.ok()?;
    // The sizes are equal, because etcd's difference between them is the space that a
    // defragmentation frees.
    for name in [
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
    ] {
        page.gauge(
            name,
            "Memory of the keys, the uncompacted history and the leases.",
            size_bytes,
        );
    }
    page.gauge(
        "etcd_server_quota_backend_bytes",
        "The lowest quota of all members.",
        member.quota_bytes(),
    );
    page.gauge(
        "etcd_debugging_mvcc_current_revision",
        "The current revision.",
        revision.0,
    );
    page.gauge(
        "etcd_debugging_mvcc_compact_revision",
        "The revision of the last compaction.",
        compacted.0,
    );
    Some(())
}

async fn append_server(page: &mut Exposition, member: &MemberHandle) -> Option<()> {
    let families = member.node().metric_families().await.ok()?;
    let changes = families
        .iter()
        .filter(|family| family.name == "quorate_leader_changes_total");
    let changes: f64 = changes
        .flat_map(|family| &family.samples)
        .map(|sample| sample.value.number())
        .sum();
    page.sample(
        "etcd_server_leader_changes_seen_total",
        "Times this member learned of another leader.",
        &[],
        MetricValue::Counter(changes),
    );
    let status = member.status().borrow().clone();
    let is_learner = !status.membership.is_voter(status.node);
    page.gauge(
        "etcd_server_has_leader",
        "1 while this member has a leader.",
        u8::from(has_leader(&status)),
    );
    page.gauge(
        "etcd_server_is_leader",
        "1 while this member leads.",
        u8::from(status.role == Role::Leader),
    );
    page.gauge(
        "etcd_server_is_learner",
        "1 while this member is a learner.",
        u8::from(is_learner),
    );
    // Despite their names, etcd declares these two metrics as gauges.
    page.gauge(
        "etcd_server_proposals_committed_total",
        "The commit index.",
        status.commit.0,
    );
    page.gauge(
        "etcd_server_proposals_applied_total",
        "The applied index.",
        status.applied.0,
    );
    page.sample(
        "etcd_server_id",
        "1, with this member's ID as a label.",
        &[("server_id", &format!("{:x}", status.node.0))],
        MetricValue::gauge(1),
    );
    page.sample(
        "etcd_server_version",
        "1, with this member's version as a label.",
        &[("server_version", VERSION)],
        MetricValue::gauge(1),
    );
    Some(())
}

fn append_process(page: &mut Exposition, usage: &Usage) {
    page.gauge(
        "process_resident_memory_bytes",
        "Resident memory.",
        usage.resident_bytes,
    );
    page.gauge(
        "process_virtual_memory_bytes",
        "Virtual memory.",
        usage.virtual_bytes,
    );
    page.sample(
        "process_cpu_seconds_total",
        "Processor time.",
        &[],
        MetricValue::Counter(usage.processor_time.as_secs_f64()),
    );
    page.sample(
        "process_start_time_seconds",
        "Unix time of the start.",
        &[],
        MetricValue::Gauge(usage.started_at.as_secs_f64()),
    );
    page.gauge(
        "process_open_fds",
        "Open file descriptors.",
        usage.open_files,
    );
    page.gauge(
        "process_max_fds",
        "Maximum number of open file descriptors.",
        usage.open_files_max,
    );
}
