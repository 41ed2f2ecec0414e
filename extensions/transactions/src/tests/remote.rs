//! Remote tables on real sockets, with hosts in this process.

use std::io::Cursor;
use std::time::Duration;

use ::quorate_tests::ClusterSetup;
use ::quorate_tests::skewed_clock::SkewedClock;
use ::quorate_tests::wait::eventually;
use bytes::Bytes;
use futures::future::join_all;
use quorate::Raft;
use quorate_client::{ClientAccess, ClientListener, Permission, Secret};
use quorate_consensus_api::LogTime;
use quorate_partitions::internal::HostChannel;
use quorate_partitions::{KeyRange, Partitions, RemoteBuilder, RemoteConfig, RemotePartitions};

use crate::name::Attempt;
use crate::protocol::{
    Access, Command, Limits, LoadAction, Reply, Resolution, Step, Verdict, Write,
};
use crate::route::TurnHost;
use crate::turn_protocol::{Claim, TurnAction, TurnRequest, TurnResponse};
use crate::{
    Error, HybridTime, LockDecision, LockInfo, LockPlan, PlannedLock, TRANSACTION_KEYS_MAX, Table,
    TableConfig, Tablet,
};

/// A timeout that does not expire even on a slow machine.
const LONG: Duration = Duration::from_secs(200);
const YEAR_MS: i64 = 365 * 24 * 3_600_000;

struct Member {
    partitions: Partitions<Tablet>,
    table: Table,
    listener: ClientListener,
}

fn secret(permission: Permission) -> Secret {
    Secret::new([permission as u8; 32]).unwrap()
}

fn access() -> ClientAccess {
    let permissions = [Permission::Read, Permission::Write, Permission::Administer];
    permissions
        .into_iter()
        .fold(ClientAccess::default(), |access, it| {
            access.secret(it, secret(it))
        })
}

/// Starts three hosts, with ranges that are cut at "m".
async fn start() -> Vec<Member> {
    let setup = ClusterSetup::<Raft>::new("table", 1..=3).for_hosts();
    let config = TableConfig::default()
        .lock_timeout(Duration::from_millis(500))
        .history_retention(LONG);
    let start = async |id: u64| {
        let partitions = Partitions::open(&setup.start_host(id))
            .hosts(1..=3)
            .by_range(["m"])
            .start()
            .unwrap();
        let table = Table::with_config(partitions.clone(), config.clone()).unwrap();
        let listener = table.listen("127.0.0.1:0", access()).await.unwrap();
        Member {
            partitions,
            table,
            listener,
        }
    };
    join_all((1..=3).map(start)).await
}

fn builder(members: &[Member], permission: Permission) -> RemoteBuilder<Tablet> {
    let addresses = members
        .iter()
        .map(|member| member.listener.local_addr().to_string());
    let config = RemoteConfig::default().request_timeout(LONG);
    RemotePartitions::builder("table", addresses)
        .credentials(secret(permission))
        .config(config)
}

async fn connect(members: &[Member], permission: Permission) -> Table {
    Table::remote(builder(members, permission).connect().await.unwrap()).unwrap()
}

/// Adds 1 to the keys "a" and "z", which are in different partitions. Returns the new value.
async fn increment(table: &Table) -> Result<u64, Error> {
    table
        .transact(async |t| {
            let next = t.get("a").await?.unwrap_or(0_u64) + 1;
            t.put("a", next)?;
            t.put("z", next)?;
            Ok(next)
        })
        .await
}

async fn values(table: &Table) -> [Option<u64>; 2] {
    let view = table.read(["a", "z"]).await.unwrap();
    ["a", "z"].map(|key| view.get(key).unwrap())
}

/// Sends a step without a coordinator, with limits that keep nothing and allow any timestamp.
async fn send(
    client: &RemotePartitions<Tablet>,
    step: Step,
) -> Result<Reply, quorate_partitions::Error> {
    send_with(client, Vec::new(), step).await
}

async fn send_with(
    client: &RemotePartitions<Tablet>,
    resolutions: Vec<Resolution>,
    step: Step,
) -> Result<Reply, quorate_partitions::Error> {
    let limits = Limits {
        clock_ahead_max_ms: u64::MAX,
        history_ms: 0,
        history_bytes_max: 0,
        outcome_ms: 0,
        outcome_bytes_max: 0,
    };
    loop {
        match client
            .propose_at_most_once(Command {
                limits,
                resolutions: resolutions.clone(),
                step: step.clone(),
            })
            .await
        {
            Err(error) if error.may_have_happened() => {}
            outcome => return outcome,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn get_many_of_remote_table_with_most_keys_returns_all_values() {
    let members = start().await;
    let table = connect(&members, Permission::Write).await;
    let rows: Vec<(String, usize)> = (0..TRANSACTION_KEYS_MAX)
        .map(|number| (format!("{}{number}", ["a", "z"][number % 2]), number))
        .collect();
    // A spawned task must be `Send`, also with an iterator that borrows its keys.
    let task = tokio::spawn(async move {
        let write = table.transact(async |t| rows.iter().try_for_each(|row| t.put(&row.0, row.1)));
        write.await?;
        let read = table.transact(async |t| t.get_many(rows.iter().map(|row| &row.0)).await);
        read.await
    });
    let expected: Vec<_> = (0..TRANSACTION_KEYS_MAX).map(Some).collect();
    assert_eq!(task.await.unwrap(), Ok(expected));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn named_transaction_of_two_remote_tables_commits_once() {
    let members = start().await;
    let tables = join_all([(); 2].map(|()| connect(&members, Permission::Write))).await;
    let name = tables[0].name("a").to_string().parse().unwrap();
    for (table, result) in tables.iter().zip([7_u64, 8]) {
        assert_eq!(
            table
                .transact_as(&name, async |_| Ok::<_, Error>(result))
                .await,
            Ok(7)
        );
        assert_eq!(table.outcome(&name).await, Ok(Some(7_u64)));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn read_only_client_reads_past_lock_of_dead_client() {
    let members = start().await;
    let writer = connect(&members, Permission::Write).await;
    let reader = connect(&members, Permission::Read).await;
    increment(&writer).await.unwrap();
    // A client locks "z" for a transaction whose primary is "a", and dies.
    let dying = builder(&members, Permission::Write)
        .connect()
        .await
        .unwrap();
    let access = Access {
        key: "z".into(),
        read: None,
        write: Some(Write(Some(Bytes::from_static(&[9])))),
    };
    for number in 0.. {
        let attempt = Attempt {
            name: writer.name("a"),
            number,
        };
        let step = Step::Prepare {
            attempt,
            after: writer.now(),
            accesses: vec![access.clone()],
        };
        if let Reply::Prepared(_) = send(&dying, step).await.unwrap() {
            break;
        }
    }
    drop(dying);

    assert_eq!(values(&reader).await, [Some(1); 2]);
    assert_eq!(
        reader.read_at(reader.now(), ["z"]).await.unwrap().get("z"),
        Ok(Some(1_u64))
    );
    let mut scan = reader.scan(KeyRange::all()).await.unwrap();
    let mut count = 0;
    while let Some(page) = scan.next_page().await.unwrap() {
        count += page.len();
    }
    assert_eq!(count, 2);
    let name = reader.name("a");
    for error in [
        increment(&reader).await.unwrap_err(),
        reader.outcome::<u64>(&name).await.unwrap_err(),
    ] {
        assert!(
            error.to_string().contains("may read, not write") && !error.may_have_happened(),
            "{error}"
        );
    }
    assert_eq!(increment(&writer).await, Ok(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_of_remote_command_are_replaced_by_host() {
    let members = start().await;
    let table = connect(&members, Permission::Write).await;
    increment(&table).await.unwrap();
    let before = table.now();
    table.read_at(before, ["a"]).await.unwrap();
    increment(&table).await.unwrap();
    let writer = builder(&members, Permission::Write)
        .connect()
        .await
        .unwrap();
    assert_eq!(
        send(&writer, Step::Collect("a".into())).await,
        Ok(Reply::Done)
    );
    values(&table).await;
    for member in &members {
        member.table.read(["a"]).await.unwrap();
        assert_eq!(
            member.table.read_at(before, ["a"]).await.unwrap().get("a"),
            Ok(Some(1_u64))
        );
    }

    let reader = builder(&members, Permission::Read).connect().await.unwrap();
    let moment = HybridTime::at(LogTime(before.wall().0.saturating_add_signed(YEAR_MS)));
    assert!(matches!(
        send(
            &reader,
            Step::Close {
                key: "a".into(),
                moment
            }
        )
        .await,
        Ok(Reply::ClockAhead(_))
    ));
    assert!(
        send(&reader, Step::Collect("a".into()))
            .await
            .unwrap_err()
            .to_string()
            .contains("not write")
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_table_with_wrong_clock_commits_at_time_of_hosts() {
    let members = start().await;
    for (expected, error_ms) in [(1, YEAR_MS), (2, -YEAR_MS)] {
        let clock = SkewedClock::default();
        clock.set_ahead_ms(error_ms);
        let client = builder(&members, Permission::Write).clock(clock);
        let table = Table::remote(client.connect().await.unwrap()).unwrap();
        let difference_ms = table
            .now()
            .wall()
            .0
            .abs_diff(members[0].table.now().wall().0);
        assert!(
            u128::from(difference_ms) < LONG.as_millis(),
            "{difference_ms} ms"
        );
        assert_eq!(increment(&table).await, Ok(expected));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_table_with_invalid_setup_fails_with_remedy() {
    let mut members = start().await;
    let config = RemoteConfig::default().request_timeout(100 * LONG);
    let slow = builder(&members, Permission::Write)
        .config(config)
        .connect()
        .await
        .unwrap();
    assert!(
        Table::remote(slow)
            .unwrap_err()
            .to_string()
            .contains("below its outcome_retention")
    );
    let remote = connect(&members, Permission::Write).await;
    assert!(
        remote
            .serve(&members[0].listener)
            .unwrap_err()
            .to_string()
            .contains("use the table of a host")
    );

    // A client finds the other hosts by itself, and takes the settings from any of them.
    for member in &mut members {
        let plain = member.partitions.listen("127.0.0.1:0", access());
        member.listener = plain.await.unwrap();
    }
    let plain = builder(&members, Permission::Write)
        .connect()
        .await
        .unwrap();
    let error = Table::remote(plain).unwrap_err().to_string();
    assert!(error.contains("call `Table::serve`"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_transactions_on_hot_key_all_commit() {
    let members = start().await;
    let tables = join_all([(); 3].map(|()| connect(&members, Permission::Write))).await;
    // The first table has more transactions than its connection has requests in progress.
    let clients = std::iter::repeat_n(&tables[0], 140).chain(tables.iter().cycle().take(20));
    let mut results = join_all(clients.map(increment)).await;
    results.sort_by_key(|result| result.clone().ok());
    assert_eq!(results, (1..=160).map(Ok).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn request_for_turn_is_granted_only_to_writer() {
    let members = start().await;
    let claim = Claim {
        is_writer: true,
        has_conflicted: true,
        duration: Duration::MAX,
    };
    let action = TurnAction::Take {
        key: "a".into(),
        claim,
        age: Duration::MAX,
        timeout: Duration::MAX,
    };
    let request = TurnRequest { run: 1, action };
    let channel = async |permission| {
        let client = builder(&members, permission).connect().await.unwrap();
        (
            HostChannel::open(&client, b"a").unwrap(),
            client.clock().now() + LONG,
        )
    };

    let (reader, deadline) = channel(Permission::Read).await;
    let error = reader.request(request.clone(), deadline).await.unwrap_err();
    assert!(
        error.to_string().contains("may read, not write") && !error.may_have_happened(),
        "{error}"
    );

    let (writer, deadline) = channel(Permission::Write).await;
    let error = writer
        .call::<TurnResponse>((1_u8, 99_u8), deadline)
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("upgrade the host") && !error.may_have_happened(),
        "{error}"
    );
    // The host grants no turn while the partition has no leader, or its members have not agreed on
    // their version.
    while !matches!(
        writer.request(request.clone(), deadline).await.unwrap(),
        TurnResponse::Granted(_)
    ) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_restore_needs_permission_to_administer() {
    let source = start().await;
    let target = start().await;
    let mut backup = Vec::new();
    let table = connect(&source, Permission::Administer).await;
    increment(&table).await.unwrap();
    table.backup(&mut backup).await.unwrap();
    let error = connect(&target, Permission::Write)
        .await
        .restore(Cursor::new(&backup))
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("may write, not administer"),
        "{error}"
    );
    let operator = connect(&target, Permission::Administer).await;
    operator.restore(Cursor::new(&backup)).await.unwrap();
    assert_eq!(values(&operator).await, [Some(1); 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restore_repeated_after_keys_were_deleted_is_an_error() {
    let source = start().await;
    let target = start().await;
    let mut backup = Vec::new();
    let old = &source[0].table;
    let new = &target[0].table;
    let put = old.transact(async |transaction| transaction.put("a", 1_u64));
    put.await.unwrap();
    old.backup(&mut backup).await.unwrap();
    new.restore(Cursor::new(&backup)).await.unwrap();
    let delete = new.transact(async |transaction| transaction.delete("a"));
    delete.await.unwrap();
    let error = new.restore(Cursor::new(&backup)).await.unwrap_err();
    assert!(error.to_string().contains("restored earlier"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_resolution_of_locks_needs_permission_to_administer() {
    let members = start().await;
    let writer = connect(&members, Permission::Write).await;
    increment(&writer).await.unwrap();
    let holder = writer.name("a");
    let age = Duration::ZERO;
    let key = "z".into();
    let primary = "a".into();
    let lock = LockInfo {
        key,
        key_count: 1,
        holder,
        primary,
        age,
        is_stuck: true,
        is_stale: false,
        attempt: 0,
    };
    let locks = vec![PlannedLock {
        lock,
        decision: LockDecision::Unknown,
        may_lose_atomicity: true,
    }];
    let plan = LockPlan {
        locks,
        ..LockPlan::default()
    };
    let error = writer.resolve_locks(&plan).await.unwrap_err();
    assert!(
        error.to_string().contains("may write, not administer"),
        "{error}"
    );
    assert_eq!(
        connect(&members, Permission::Administer)
            .await
            .resolve_locks(&plan)
            .await,
        Ok(1)
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn name_in_restored_backup_does_not_commit_again() {
    let source = start().await;
    let target = start().await;
    let mut backup = Vec::new();
    let old = connect(&source, Permission::Administer).await;
    let new = connect(&target, Permission::Administer).await;
    let name = old.name("a");
    old.transact_as(&name, async |transaction| transaction.put("a", 1_u64))
        .await
        .unwrap();
    old.backup(&mut backup).await.unwrap();
    new.restore(Cursor::new(&backup)).await.unwrap();
    let again = new
        .transact_as(&name, async |transaction| transaction.put("a", 2_u64))
        .await;
    assert!(matches!(again, Err(Error::Forgotten { .. })), "{again:?}");
    assert!(matches!(
        new.outcome::<()>(&name).await,
        Err(Error::Forgotten { .. })
    ));
    assert_eq!(increment(&new).await, Ok(2));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn forced_lock_and_load_of_old_client_are_refused() {
    let members = start().await;
    let table = &members[0].table;
    let writer = builder(&members, Permission::Write)
        .connect()
        .await
        .unwrap();
    let attempt = Attempt {
        name: table.name("a"),
        number: 1,
    };
    let commit = Step::Commit {
        attempt: attempt.clone(),
        after: table.now(),
        accesses: Vec::new(),
        prepared: ["z".into()].into(),
        encoded_result: Bytes::new(),
    };
    let reply = send(&writer, commit).await;
    assert!(
        matches!(reply, Ok(Reply::Decided(Verdict::Committed(_)))),
        "{reply:?}"
    );
    // A client forces a lock only after it has waited for longer than `lock_timeout`.
    tokio::time::sleep(Duration::from_secs(1)).await;
    let discard = Resolution::Finish {
        attempt,
        keys: ["z".into()].into(),
        committed: None,
    };
    let error = send_with(&writer, vec![discard], Step::Collect("z".into()))
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("by force") && !error.may_have_happened(),
        "{error}"
    );

    let operator = builder(&members, Permission::Administer)
        .connect()
        .await
        .unwrap();
    let begin = Step::Load {
        keys: ["z".into()].into(),
        id: 1,
        action: LoadAction::Begin(table.now()),
    };
    let error = send(&operator, begin).await.unwrap_err();
    assert!(error.to_string().contains("upgrade the client"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn remote_read_without_quorum_names_missing_leader() {
    let members = start().await;
    increment(&members[0].table).await.unwrap();
    let config = RemoteConfig::default().request_timeout(Duration::from_secs(2));
    let connect = async || {
        builder(&members, Permission::Read)
            .config(config.clone())
            .connect()
            .await
            .ok()
    };
    let table = Table::remote(eventually("a connection", connect).await).unwrap();
    join_all(
        members[1..]
            .iter()
            .map(|member| member.partitions.shutdown()),
    )
    .await;
    // A request waits in the replica until that replica has noticed the loss of its leader.
    eventually("the cause", async || {
        let error = table.read(["a"]).await.err();
        error.is_some_and(|error| error.to_string().contains("leader"))
    })
    .await;
}
