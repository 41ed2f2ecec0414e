//! Client authentication and permissions, and administration through the client listener.

use std::time::Duration;

use quorate::admin::AdminClient;
use quorate::client::{ClientAccess, Permission, Remote, Secret};
use quorate::config::{ClientConfig, ClientListenerConfig};
use quorate::engine::Engine;
use quorate::runtime::Role;
use quorate::{Client, ClientListener, Error, NodeId};
use tokio::net::TcpListener;

use super::served::{Counter, Served};

fn secret(permission: Permission) -> Secret {
    Secret::new(format!("a secret of those who {permission}")).unwrap()
}

/// Opens an additional client listener on member `id` that requires a secret.
async fn listener_with_secrets(cluster: &Served, id: u64) -> ClientListener {
    let access = [Permission::Read, Permission::Write, Permission::Administer]
        .into_iter()
        .fold(ClientAccess::default(), |access, permission| {
            access.secret(permission, secret(permission))
        });
    let config = ClientListenerConfig::default();
    config
        .serve(
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            cluster.node(id).clone(),
            access,
        )
        .unwrap()
}

fn config() -> ClientConfig {
    ClientConfig::default().request_timeout(Duration::from_secs(20))
}

pub(crate) async fn client_with_secret_is_limited_to_its_permission<E: Engine>() {
    let cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let listener = listener_with_secrets(&cluster, 1).await;
    let member = || [(1_u64, listener.local_addr().to_string())];
    let client = |permission| -> Client<Counter> {
        Client::with_config(
            Remote::members_with_secret("counters", member(), secret(permission)),
            config(),
        )
    };
    for permission in [Permission::Write, Permission::Administer] {
        client(permission).execute(&1).await.unwrap();
    }
    let reader = client(Permission::Read);
    assert_eq!(reader.query(&()).await, Ok(2));
    let refused = reader.execute(&1).await.unwrap_err();
    assert!(
        refused.to_string().contains("may read, not write"),
        "{refused}"
    );

    let unauthenticated: Client<Counter> = Client::with_config(
        Remote::members("counters", member()),
        config().request_timeout(Duration::from_secs(1)),
    );
    let refused = unauthenticated.query(&()).await.unwrap_err();
    assert!(
        refused.is_unreachable() && refused.to_string().contains("asks for a secret"),
        "{refused}"
    );
}

pub(crate) async fn admin_client_changes_membership_through_any_member<E: Engine>() {
    let mut cluster = Served::start::<E>(ClientListenerConfig::default()).await;
    let [_, follower] = cluster.members.roles().await;
    cluster.start_member(4).await;
    let listener = listener_with_secrets(&cluster, follower).await;
    let admin = |permission| {
        AdminClient::remote(
            "",
            [listener.local_addr().to_string()],
            Some(secret(permission)),
        )
    };
    let operator = admin(Permission::Administer);
    operator.add_learner(4, "").await.unwrap();
    operator.promote(4).await.unwrap();
    operator.remove(follower).await.unwrap();
    let members = operator.members().await;
    // The contacted member was removed, and reports that.
    assert!(
        matches!(
            members,
            Err(Error::NoLeader {
                removed: Some(_),
                ..
            })
        ),
        "{members:?}"
    );
    let left = cluster.node(4).members().await.unwrap();
    assert!(
        left.is_voter(NodeId(4)) && !left.contains(NodeId(follower)),
        "{left:?}"
    );

    // The admin client fails over from the removed member to the next address.
    let next = cluster.node(4).clone();
    let access = ClientAccess::default().anonymous(Permission::Administer);
    let next = ClientListenerConfig::default()
        .serve(
            TcpListener::bind("127.0.0.1:0").await.unwrap(),
            next,
            access,
        )
        .unwrap();
    let both = [listener.local_addr(), next.local_addr()].map(|address| address.to_string());
    let operator = AdminClient::remote("counters", [&both[1]], None);
    let role = if E::CAPABILITIES.leadership_transfer {
        operator.transfer_leadership(Some(NodeId(4))).await.unwrap();
        Role::Leader
    } else {
        operator.members().await.unwrap();
        Role::Peer
    };
    assert_eq!(operator.statuses().await[0].1.as_ref().unwrap().role, role);
    let operator = AdminClient::remote("counters", &both, Some(secret(Permission::Administer)));
    let refused = operator.members().await.unwrap_err();
    assert!(
        refused.to_string().contains("secret"),
        "the second listener accepts no secret: {refused}"
    );

    // By default no client may administer.
    let unauthenticated = AdminClient::remote("counters", [cluster.address(4).to_string()], None);
    let refused = unauthenticated.remove(4).await.unwrap_err();
    assert!(
        refused.to_string().contains("may write, not administer"),
        "{refused}"
    );
    let refused = admin(Permission::Write).remove(4).await.unwrap_err();
    assert!(
        refused.to_string().contains("may write, not administer"),
        "{refused}"
    );
    assert!(cluster.node(4).members().await.unwrap().contains(NodeId(4)));
}
