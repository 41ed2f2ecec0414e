//! The subcommands `locks` and `recover` of `partitions`. Each change first prints what may be
//! lost, and needs confirmation.

use quorate::NodeId;
use quorate::host::GroupId;
use quorate::internal::approximate;
use quorate_partitions::{PartitionRecovery, RecoveryPlan, Span};
use quorate_program::Explanation;
use quorate_transactions::{LockInfo, LockPlan, Table};
use serde_json::{Value, json};

use crate::backup::with_spinner;
use crate::console::{confirm, print};
use crate::failure::Failure;
use crate::partitions::cluster::Cluster;
use crate::text::{number, printable, table};

/// Prints the oldest locks of the cluster's table.
pub(super) async fn list_locks(cluster: &Cluster<'_>) -> Result<(), Failure> {
    let list = table_of(cluster)
        .await?
        .locks()
        .await
        .map_err(Explanation::from)?;
    if cluster.options.json {
        let locks: Value = list.locks.iter().map(lock_json).collect();
        let json = json!({ "locks": locks, "is_truncated": list.is_truncated, "stale": spans_json(&list.stale), "unreachable": spans_json(&list.unreachable) });
        return Ok(print(&format!("{json}\n"))?);
    }
    let heading = ["KEY", "PRIMARY", "STUCK", "KEYS", "AGE"]
        .map(str::to_owned)
        .to_vec();
    let row = |lock: &LockInfo| {
        let stuck = if lock.is_stuck { "yes" } else { "no" }.to_owned();
        vec![
            lock.key.to_string(),
            lock.primary.to_string(),
            stuck,
            number(lock.key_count),
            approximate(lock.age),
        ]
    };
    let rows: Vec<_> = [heading]
        .into_iter()
        .chain(list.locks.iter().map(row))
        .collect();
    let mut text = if list.locks.is_empty() {
        "No locks were found.\n".to_owned()
    } else {
        table(&rows, 3)
    };
    if list.is_truncated {
        text += "Only the oldest locks are listed.\n";
    }
    let notes = [
        (
            &list.stale,
            "Partitions without a quorum, whose surviving replicas may lack the newest locks",
        ),
        (
            &list.unreachable,
            "Partitions without a responding replica, whose locks are not listed",
        ),
    ];
    for (spans, note) in notes {
        if let Some(first) = spans.first() {
            text += &(printable(&format!(
                "{note}: {}, such as {first}",
                number(spans.len() as u64)
            )) + "\n");
        }
    }
    Ok(print(&text)?)
}

/// Prints how the stuck locks would be resolved, and resolves them after a confirmation.
pub(super) async fn resolve_locks(cluster: &Cluster<'_>) -> Result<(), Failure> {
    let table = table_of(cluster).await?;
    let plan = table
        .plan_lock_resolution(&[])
        .await
        .map_err(Explanation::from)?;
    print(&if cluster.options.json {
        format!("{}\n", lock_plan_json(&plan))
    } else {
        format!("{plan}\n")
    })?;
    let mut resolvable = plan
        .locks
        .iter()
        .filter(|planned| !planned.lock.is_stale)
        .peekable();
    if resolvable.peek().is_none() {
        return Ok(());
    }
    let warning = if resolvable.any(|lock| lock.may_lose_atomicity) {
        "A transaction may end up with only some of its writes. That cannot be undone."
    } else {
        "These locks will be resolved."
    };
    confirm(Some(warning), cluster.options)?;
    let resolved = table
        .resolve_locks(&plan)
        .await
        .map_err(Failure::after_change)?;
    cluster.print_done(&format!(
        "Resolved locks: {resolved} of {}.",
        plan.locks.len()
    ))
}

/// Rebuilds the map and the partitions that have no quorum without the `lost` hosts.
pub(super) async fn rebuild(cluster: &Cluster<'_>, lost: &[NodeId]) -> Result<(), Failure> {
    let plan = with_spinner(
        "the hosts are asked",
        cluster.admin.plan_recovery(lost.iter().copied()),
    )
    .await?;
    let rebuilt: Vec<GroupId> = plan
        .partitions
        .iter()
        .map(|partition| partition.group)
        .collect();
    // The table resolves these locks automatically as soon as their primary partitions serve again.
    let locks = if rebuilt.is_empty() {
        Ok(None)
    } else {
        affected_locks(cluster, &rebuilt).await
    };
    print(&if cluster.options.json {
        let mut json = recovery_json(&plan);
        json["locks"] = match &locks {
            Ok(locks) => json!(locks.as_ref().map(lock_plan_json)),
            Err(error) => json!({ "error": error }),
        };
        format!("{json}\n")
    } else {
        let locks = match &locks {
            Ok(locks) => locks.as_ref().map_or_default(|locks| format!("{locks}\n")),
            Err(error) => format!(
                "The locks cannot be listed, so transactions may lose some of their writes unnoticed: {}\n",
                printable(error)
            ),
        };
        format!("{plan}\n{locks}")
    })?;
    if plan.is_empty() {
        return Ok(());
    }
    confirm(
        Some(
            "Acknowledged writes may be lost. The lost hosts must never start on their old disks again.",
        ),
        cluster.options,
    )?;
    let recovered = with_spinner(
        "the groups are rebuilt",
        cluster.admin.unsafe_recover(&plan),
    )
    .await;
    recovered.map_err(|error| match Failure::from(error) {
        Failure {
            explanation,
            may_have_happened: true,
            ..
        } => Failure::after_change("Run the command again.".to_owned())
            .preceded_by([explanation.to_string()]),
        failure => failure,
    })?;
    cluster.print_done(
        "The recovery is complete. To restore the replication factor, drain or replace the lost hosts; `quorate status` shows the commands.",
    )
}

/// Returns what would become of the table's locks if the groups `rebuilt` were recovered. Returns
/// `None` for plain partitions.
async fn affected_locks(
    cluster: &Cluster<'_>,
    rebuilt: &[GroupId],
) -> Result<Option<LockPlan>, String> {
    let Some(table) = cluster
        .table()
        .await
        .map_err(|failure| failure.explanation)?
    else {
        return Ok(None);
    };
    table
        .plan_lock_resolution(rebuilt)
        .await
        .map(Some)
        .map_err(|error| error.to_string())
}

/// Opens the cluster's table. Fails for plain partitions, which have no locks.
async fn table_of(cluster: &Cluster<'_>) -> Result<Table, Failure> {
    Ok(cluster
        .table()
        .await?
        .ok_or_else(|| "the partitions hold no table, so they have no locks".to_owned())?)
}

fn lock_json(lock: &LockInfo) -> Value {
    json!({
        "key": lock.key.0.escape_ascii().to_string(),
        "keys": lock.key_count,
        "primary": lock.primary.0.escape_ascii().to_string(),
        "transaction": lock.holder.to_string(),
        "age_seconds": lock.age.as_secs_f64(),
        "is_stuck": lock.is_stuck,
        "is_stale": lock.is_stale,
    })
}

fn spans_json(spans: &[Span]) -> Value {
    spans.iter().map(Span::to_string).collect()
}

fn lock_plan_json(plan: &LockPlan) -> Value {
    let locks = plan.locks.iter().map(|planned| {
        let mut json = lock_json(&planned.lock);
        json["decision"] = format!("{:?}", planned.decision).to_lowercase().into();
        json["may_lose_atomicity"] = planned.may_lose_atomicity.into();
        json
    });
    json!({
        "locks": locks.collect::<Value>(),
        "is_truncated": plan.is_truncated,
        "stale": spans_json(&plan.stale),
        "unreachable": spans_json(&plan.unreachable),
        "complete_until": plan.complete_until.map(|timestamp| timestamp.to_string()),
    })
}

fn recovery_json(plan: &RecoveryPlan) -> Value {
    let partition = |partition: &PartitionRecovery| {
        let source = partition.source.as_ref().map(|it| json!({ "host": it.host.to_string(), "last_index": it.last.0, "committed_index": it.committed.0 }));
        json!({ "keys": partition.span.to_string(), "group": partition.group.0, "source": source })
    };
    json!({
        "lost": plan.lost.iter().map(NodeId::to_string).collect::<Value>(),
        "map": plan.map.as_ref().map(|map| json!({ "epoch": map.epoch })),
        "partitions": plan.partitions.iter().map(partition).collect::<Value>(),
        "is_unfinished": plan.is_unfinished,
    })
}
