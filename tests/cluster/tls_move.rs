//! The move of running hosts to TLS, as docs/security.md describes it.

use quorate::engine::Engine;
use quorate::health::ProblemKind;
use quorate::runtime::ClusterName;
use quorate::transport::Tls;
use quorate::{Node, NodeId, Tcp};
use quorate_tests::authority::Authority;
use quorate_tests::sum::{Sum, read_sum};
use quorate_tests::wait::eventually;
use quorate_tests::{ClusterSetup, TcpNetwork};

const IDS: [u64; 3] = [1, 2, 3];

quorate_tests::on_every_engine! { quorate_tests::each: hosts_move_to_tls_one_at_a_time }

fn hosts_move_to_tls_one_at_a_time<E: Engine>() {
    super::run(move_hosts::<E>);
}

async fn move_hosts<E: Engine>() {
    let setup = ClusterSetup::<E>::new("shop", IDS).for_hosts_on_files();
    let network = TcpNetwork::new(IDS);
    let authority = Authority::default();
    let certificate = |id: u64| {
        let name = Tls::name_of(&ClusterName::new("shop").unwrap(), NodeId(id));
        let [certificate, key] = authority.issue(&[&name]);
        Tls::from_pem(&certificate, &key, &authority.pem()).unwrap()
    };
    let start = |id: u64, transport: Tcp| {
        let host = setup.host_builder(id).transport(transport).start().unwrap();
        let groups = [0_u32, 1].map(|group| host.group(group, IDS, Sum(0)).start().unwrap());
        (host, groups)
    };
    let mut hosts = Vec::from(IDS.map(|id| start(id, network.transport(id))));
    for (_, groups) in &hosts {
        write_to_each(groups).await;
    }
    for is_optional in [true, false] {
        for id in IDS {
            // The restarted host goes to the end, so the first host is always the next.
            let (host, groups) = hosts.remove(0);
            host.shutdown().await;
            drop((host, groups));
            let tls = certificate(id);
            let tls = if is_optional { tls.optional() } else { tls };
            hosts.push(start(id, network.transport(id).with_tls(&tls)));
            for (_, groups) in &hosts {
                write_to_each(groups).await;
            }
        }
        let expected = if is_optional { IDS.len() } else { 0 };
        eventually("the next step of the move", async || {
            let mut problems = hosts[0].1[0].health().await.problems;
            problems.retain(|problem| problem.kind == ProblemKind::TlsOptional);
            let all_have_tls = problems
                .iter()
                .all(|problem| problem.cause.contains("all other members have TLS"));
            if problems.len() == expected && all_have_tls {
                Ok(())
            } else {
                Err(problems)
            }
        })
        .await;
    }
}

/// Writes through each of a host's replicas, which needs a connection to a quorum or to the leader.
async fn write_to_each(replicas: &[Node<Sum>]) {
    for replica in replicas {
        let before = read_sum(replica).await;
        let sum = eventually("a write", async || replica.propose(1).await).await;
        assert!(sum > before);
    }
}
