//! Established connections while secrets and certificates are replaced.

use quorate_consensus_api::{Lane, NodeId, TransportEvent};
use quorate_transport_tcp::Secret;

use crate::member::{Member, frame};

const OLD: &[u8] = b"the old secret of the members";
const NEW: &[u8] = b"the new secret of the members";

/// Sends frames in both directions before and after `reload`, until each member of `reconnecting`
/// has a new connection. Asserts that all frames arrive in order, and that no peer is unreachable.
async fn assert_no_loss(members: &mut [Member; 2], reconnecting: &[usize], reload: impl FnOnce()) {
    let mut reload = Some(reload);
    let mut waiting = reconnecting.to_vec();
    let mut round = 0_u32;
    while round < 3 || !waiting.is_empty() {
        round += 1;
        let frames = [0, 1].map(|part| frame(format!("{round}.{part}").as_bytes()));
        for frame in &frames {
            members[0].send(2, Lane::Data, frame);
            members[1].send(1, Lane::Data, frame);
            tokio::task::yield_now().await;
            reload.take().into_iter().for_each(|reload| reload());
        }
        for (at, member) in members.iter_mut().enumerate() {
            let mut arrived = Vec::new();
            while arrived.len() < frames.len() {
                match member.next().await {
                    TransportEvent::Frame { frame, .. } => arrived.push(frame),
                    TransportEvent::Connected(_) => waiting.retain(|other| *other != at),
                    event => panic!("{event:?} in round {round}"),
                }
            }
            assert_eq!(arrived, frames);
        }
        assert!(round < 100_000, "{waiting:?} did not reconnect");
    }
}

/// Waits until node 1 has closed both of its connections with node 2, which it now refuses.
async fn assert_cut_off([a, b]: &mut [Member; 2]) {
    b.until(&TransportEvent::Unreachable(NodeId(1))).await;
    a.until(&TransportEvent::Unreachable(NodeId(2))).await;
}

async fn connected_with_secrets() -> ([Secret; 2], [Member; 2]) {
    let secrets = [(); 2].map(|()| Secret::new(OLD).unwrap());
    let secret = |node: u64| secrets[node as usize - 1].clone();
    let mut members = Member::pair_with(|tcp, node| tcp.with_secret(secret(node))).await;
    assert_no_loss(&mut members, &[0, 1], || ()).await;
    (secrets, members)
}

#[tokio::test]
async fn rotation_of_secret_loses_no_frame() {
    let (secrets, mut members) = connected_with_secrets().await;
    for (current, further, reconnects) in [
        (OLD, &[NEW][..], false),
        (NEW, &[OLD], true),
        (NEW, &[], false),
    ] {
        for (at, secret) in secrets.iter().enumerate() {
            let reload = || secret.replace(current, further).unwrap();
            assert_no_loss(&mut members, reconnects.then_some(at).as_slice(), reload).await;
        }
    }
}

#[tokio::test]
async fn removed_secret_loses_connections_in_both_directions() {
    let (secrets, mut members) = connected_with_secrets().await;
    secrets[0].replace(NEW, &[]).unwrap();
    assert_cut_off(&mut members).await;
}

#[cfg(feature = "tls")]
mod certificates {
    use quorate_test_base::authority::Authority;
    use quorate_transport_tcp::Tls;

    use super::*;

    /// The certificate and the key of each member.
    fn issue(authority: &Authority) -> [[Vec<u8>; 2]; 2] {
        [1, 2].map(|node| authority.issue(&[&format!("node-{node}.orchard.quorate")]))
    }

    async fn connected(own: &[[Vec<u8>; 2]; 2], trusted: &[u8]) -> ([Tls; 2], [Member; 2]) {
        let tls = own
            .each_ref()
            .map(|[certificate, key]| Tls::from_pem(certificate, key, trusted).unwrap());
        let mut members =
            Member::pair_with(|tcp, node| tcp.with_tls(&tls[node as usize - 1])).await;
        assert_no_loss(&mut members, &[0, 1], || ()).await;
        (tls, members)
    }

    #[tokio::test]
    async fn replacement_of_authority_loses_no_frame() {
        let [old, new] = ["old", "new"].map(Authority::named);
        let [before, after] = [&old, &new].map(issue);
        let both = [old.pem(), new.pem()].concat();
        let (tls, mut members) = connected(&before, &old.pem()).await;
        // Node 1 has dialled before node 2 got its new certificate, so it dials again at the end.
        for (own, trusted, reconnects) in [
            (&before, &both, [false, false]),
            (&after, &both, [true, true]),
            (&after, &new.pem(), [true, false]),
        ] {
            for (at, [certificate, key]) in own.iter().enumerate() {
                let reload = || tls[at].replace(certificate, key, trusted).unwrap();
                assert_no_loss(
                    &mut members,
                    reconnects[at].then_some(at).as_slice(),
                    reload,
                )
                .await;
            }
        }
    }

    #[tokio::test]
    async fn removed_authority_loses_connections_in_both_directions() {
        let [kept, removed] = ["kept", "removed"].map(Authority::named);
        let ([first, _], [_, second]) = (issue(&kept), issue(&removed));
        let own = [first, second];
        let (tls, mut members) = connected(&own, &[kept.pem(), removed.pem()].concat()).await;
        tls[0].replace(&own[0][0], &own[0][1], &kept.pem()).unwrap();
        assert_cut_off(&mut members).await;
    }
}
