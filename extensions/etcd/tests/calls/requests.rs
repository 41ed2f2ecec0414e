//! Tests that the table of recorded calls cannot express: cancelled requests, revoked permissions,
//! and a member without a leader.

mod limits;

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use quorate::{Node, NodeConfig};
use quorate_etcd::wire::request_op::Request as Operation;
use quorate_etcd::wire::v3electionpb::{LeaderRequest, LeaderResponse};
use quorate_etcd::wire::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use quorate_etcd::wire::watch_request::RequestUnion;
use quorate_etcd::wire::{
    AuthUserAddRequest, AuthUserAddResponse, AuthUserChangePasswordRequest,
    AuthUserChangePasswordResponse, AuthenticateRequest, AuthenticateResponse, KeyValue,
    LeaseGrantRequest, LeaseGrantResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RangeStreamResponse, RequestOp, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use quorate_etcd::{Access, AccountChange, Caller, Command, State};
use quorate_tests::wait::eventually;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status, Streaming};
use tonic_prost::ProstCodec;

/// Timeout for any step. Generous, because the machine may be loaded.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Starts member 1 of a cluster of `members` and connects to it. The other members do not run.
async fn connect_to_first(members: u64) -> (Node<State>, Channel) {
    let (node, url) = super::start_plain(
        members,
        NodeConfig::default().request_timeout(Duration::from_secs(2)),
    )
    .await;
    (
        node,
        Endpoint::from_shared(url).unwrap().connect().await.unwrap(),
    )
}

async fn client(channel: &Channel) -> Grpc<Channel> {
    let mut client = Grpc::new(channel.clone());
    client.ready().await.unwrap();
    client
}

async fn call<Q, A>(channel: &Channel, method: &'static str, request: Q) -> Result<A, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    call_as(channel, "", method, request).await
}

async fn call_as<Q, A>(
    channel: &Channel,
    token: &str,
    method: &'static str,
    request: Q,
) -> Result<A, Status>
where
    Q: Message + 'static,
    A: Message + Default + 'static,
{
    let mut client = client(channel).await;
    let path = PathAndQuery::from_static(method);
    client
        .unary(with_token(token, request), path, ProstCodec::default())
        .await
        .map(Response::into_inner)
}

fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    if !token.is_empty() {
        request
            .metadata_mut()
            .insert("token", token.parse().unwrap());
    }
    request
}

#[tokio::test]
async fn cancelled_lock_request_blocks_nobody_and_can_retry() {
    let (_node, channel) = connect_to_first(1).await;
    for id in 1..=3 {
        let grant = LeaseGrantRequest { ttl: 600, id };
        call::<_, LeaseGrantResponse>(&channel, "/etcdserverpb.Lease/LeaseGrant", grant)
            .await
            .unwrap();
    }
    let lock = |lease| {
        let channel = channel.clone();
        let request = LockRequest {
            name: "l".into(),
            lease,
        };
        async move { call::<_, LockResponse>(&channel, "/v3lockpb.Lock/Lock", request).await }
    };
    let unlock = async |key| {
        let unlock = UnlockRequest { key };
        call::<_, UnlockResponse>(&channel, "/v3lockpb.Lock/Unlock", unlock)
            .await
            .unwrap();
    };
    let first = lock(1).await.unwrap().key;
    for step in 0..100 {
        // Cancel the request before, while and after its key is put.
        timeout(Duration::from_micros(step * 50), lock(2))
            .await
            .unwrap_err();
    }
    let second = tokio::spawn(lock(2));
    // Once this put completes, all earlier proposals are applied.
    put(&channel, "", "k").await.unwrap();
    unlock(first).await;
    let second = timeout(TIMEOUT, second)
        .await
        .unwrap()
        .unwrap()
        .unwrap()
        .key;
    for step in 0..100 {
        timeout(Duration::from_micros(step * 50), lock(1))
            .await
            .unwrap_err();
    }
    unlock(second).await;
    timeout(TIMEOUT, lock(3)).await.unwrap().unwrap();
}

#[tokio::test]
async fn member_without_leader_serves_only_serializable_reads() {
    let (_node, channel) = connect_to_first(3).await;
    let read = async |serializable| {
        let range = RangeRequest {
            key: "a".into(),
            serializable,
            ..RangeRequest::default()
        };
        let success = vec![RequestOp {
            request: Some(Operation::RequestRange(range)),
        }];
        let request = TxnRequest {
            success,
            ..TxnRequest::default()
        };
        call::<_, TxnResponse>(&channel, "/etcdserverpb.KV/Txn", request).await
    };
    assert!(read(true).await.unwrap().succeeded);
    assert_eq!(read(false).await.unwrap_err().code(), Code::Unavailable);

    let mut client = client(&channel).await;
    let path = PathAndQuery::from_static("/v3electionpb.Election/Observe");
    let request = Request::new(LeaderRequest { name: "e".into() });
    let leaders = client
        .server_streaming(request, path, ProstCodec::<_, LeaderResponse>::default())
        .await;
    let refused = timeout(TIMEOUT, leaders.unwrap().into_inner().message())
        .await
        .unwrap()
        .unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
}

#[tokio::test]
async fn range_stream_pages_add_up_to_whole_range() {
    let (_node, channel) = connect_to_first(1).await;
    for key in ["a", "b", "c", "d", "e"] {
        let put = PutRequest {
            key: key.into(),
            value: vec![7; 300 << 10].into(),
            ..PutRequest::default()
        };
        call::<_, PutResponse>(&channel, "/etcdserverpb.KV/Put", put)
            .await
            .unwrap();
    }
    let list = async |request: RangeRequest| {
        let mut client = client(&channel).await;
        let path = PathAndQuery::from_static("/etcdserverpb.KV/RangeStream");
        let codec = ProstCodec::default();
        let mut parts = client
            .server_streaming(Request::new(request), path, codec)
            .await?
            .into_inner();
        let mut keys = String::new();
        let mut sizes = Vec::new();
        loop {
            let part: RangeStreamResponse = parts.message().await?.unwrap();
            let part = part.range_response.unwrap();
            sizes.push(part.kvs.len());
            part.kvs
                .iter()
                .for_each(|pair| keys.push_str(str::from_utf8(&pair.key).unwrap()));
            if let Some(header) = part.header {
                assert_eq!((header.revision, parts.message().await?), (6, None));
                return Ok::<_, Status>((keys, sizes, part.more, part.count));
            }
        }
    };
    let all = RangeRequest {
        key: "a".into(),
        range_end: "z".into(),
        ..RangeRequest::default()
    };
    assert_eq!(
        list(all.clone()).await.unwrap(),
        ("abcde".to_owned(), vec![2, 2, 1], false, 5)
    );
    let some = RangeRequest {
        limit: 3,
        ..all.clone()
    };
    assert_eq!(
        list(some).await.unwrap(),
        ("abc".to_owned(), vec![2, 1], true, 5)
    );
    let none = RangeRequest {
        count_only: true,
        ..all.clone()
    };
    assert_eq!(
        list(none).await.unwrap(),
        (String::new(), vec![0], false, 5)
    );
    let sorted = RangeRequest {
        sort_order: 2,
        ..all
    };
    assert_eq!(list(sorted).await.unwrap_err().code(), Code::Unimplemented);
}

#[tokio::test]
async fn large_range_during_writes_is_complete_and_consistent() {
    let (_node, channel) = connect_to_first(1).await;
    // More keys than are scanned inline, and more bytes than the client buffers without reading.
    let pair = |number: i64| KeyValue {
        key: format!("{number:03}").into(),
        value: vec![
            7;
            if number % 100 == 0 {
                1 << 20
            } else {
                usize::try_from(number).unwrap()
            }
        ]
        .into(),
        create_revision: number + 2,
        mod_revision: number + 2,
        version: 1,
        lease: 0,
    };
    let pairs: Vec<_> = (0..300).map(pair).collect();
    for KeyValue { key, value, .. } in pairs.clone() {
        let put = PutRequest {
            key,
            value,
            ..PutRequest::default()
        };
        call::<_, PutResponse>(&channel, "/etcdserverpb.KV/Put", put)
            .await
            .unwrap();
    }
    let all = RangeRequest {
        key: "0".into(),
        range_end: "3".into(),
        ..RangeRequest::default()
    };
    let mut client = client(&channel).await;
    let path = PathAndQuery::from_static("/etcdserverpb.KV/Range");
    let codec = ProstCodec::default();
    let mut unread = client
        .server_streaming(Request::new(all.clone()), path, codec)
        .await
        .unwrap()
        .into_inner();
    timeout(TIMEOUT, put(&channel, "", "299"))
        .await
        .unwrap()
        .unwrap();
    let listed: RangeResponse = unread.message().await.unwrap().unwrap();
    assert!(listed.kvs == pairs && listed.count == 300 && !listed.more);

    let last = RangeRequest {
        keys_only: true,
        sort_order: 2,
        limit: 299,
        revision: 301,
        ..all
    };
    let listed: RangeResponse = call(&channel, "/etcdserverpb.KV/Range", last)
        .await
        .unwrap();
    let keys = pairs.into_iter().skip(1).rev().map(|pair| KeyValue {
        value: "".into(),
        ..pair
    });
    assert_eq!(
        (listed.kvs, listed.count, listed.more),
        (keys.collect(), 300, true)
    );
}

#[tokio::test]
async fn lease_without_renewal_expires_and_deletes_keys() {
    let (_node, channel) = connect_to_first(1).await;
    let mut responses = watch(&channel, "").await;
    // On a loaded machine, a lease may expire before its key is put.
    for id in 1.. {
        let grant = LeaseGrantRequest { ttl: 2, id };
        call::<_, LeaseGrantResponse>(&channel, "/etcdserverpb.Lease/LeaseGrant", grant)
            .await
            .unwrap();
        let put = PutRequest {
            key: "a/1".into(),
            lease: id,
            ..PutRequest::default()
        };
        match call::<_, PutResponse>(&channel, "/etcdserverpb.KV/Put", put).await {
            Ok(_) => break,
            Err(error) => assert!(id < 10, "{error}"),
        }
    }
    while receive(&mut responses)
        .await
        .events
        .iter()
        .all(|event| event.r#type == 0)
    {}
}

#[tokio::test]
async fn fencing_token_increases_with_each_lock_holder() {
    let (_node, channel) = connect_to_first(1).await;
    let mut tokens = Vec::new();
    for _ in 0..2 {
        let mut client = client(&channel).await;
        let path = PathAndQuery::from_static("/v3lockpb.Lock/Lock");
        let lock = LockRequest {
            name: "l".into(),
            lease: 0,
        };
        let lock_response: Response<LockResponse> = client
            .unary(Request::new(lock), path, ProstCodec::default())
            .await
            .unwrap();
        tokens.push(
            lock_response
                .metadata()
                .get("fencing-token")
                .unwrap()
                .to_str()
                .unwrap()
                .to_owned(),
        );
        let unlock = UnlockRequest {
            key: lock_response.into_inner().key,
        };
        call::<_, UnlockResponse>(&channel, "/v3lockpb.Lock/Unlock", unlock)
            .await
            .unwrap();
    }
    assert_eq!(
        tokens,
        ["2", "4"],
        "each token is the revision that created the holder's key"
    );
}

/// Adds the users `root` and `ann`, and enables authentication. `ann` may read and write the keys
/// under "a/".
async fn enable_auth(node: &Node<State>, channel: &Channel) {
    let root = || "root".to_owned();
    let ann = || "ann".to_owned();
    let role = || "r".to_owned();
    for name in [root(), ann()] {
        let add = AuthUserAddRequest {
            name,
            password: "secret".to_owned(),
            options: None,
            hashed_password: String::new(),
        };
        call::<_, AuthUserAddResponse>(channel, "/etcdserverpb.Auth/UserAdd", add)
            .await
            .unwrap();
    }
    for change in [
        AccountChange::GrantRole {
            user: root(),
            role: root(),
        },
        AccountChange::AddRole { name: role() },
        AccountChange::GrantRole {
            user: ann(),
            role: role(),
        },
        permit("a/", "a0"),
        AccountChange::Enable {
            key: quorate_etcd::Hidden([7; 32]),
        },
    ] {
        change_accounts(node, change).await;
    }
}

fn permit(key: &'static str, range_end: &'static str) -> AccountChange {
    let role = "r".to_owned();
    let access = Access::ReadWrite;
    AccountChange::Permit {
        role,
        key: key.into(),
        range_end: range_end.into(),
        access,
    }
}

async fn change_accounts(node: &Node<State>, change: AccountChange) {
    node.propose(Command::Account(Caller::Server, change))
        .await
        .unwrap()
        .unwrap();
}

async fn log_in(channel: &Channel, name: &str, password: &str) -> Result<String, Status> {
    let request = AuthenticateRequest {
        name: name.to_owned(),
        password: password.to_owned(),
    };
    let response =
        call::<_, AuthenticateResponse>(channel, "/etcdserverpb.Auth/Authenticate", request).await;
    Ok(response?.token)
}

async fn put(channel: &Channel, token: &str, key: &'static str) -> Result<PutResponse, Status> {
    let put = PutRequest {
        key: key.into(),
        ..PutRequest::default()
    };
    call_as(channel, token, "/etcdserverpb.KV/Put", put).await
}

/// Watches the keys under "a/".
async fn watch(channel: &Channel, token: &str) -> Streaming<WatchResponse> {
    let create = WatchCreateRequest {
        key: "a/".into(),
        range_end: "a0".into(),
        ..WatchCreateRequest::default()
    };
    let create = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let mut client = client(channel).await;
    let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
    let requests = with_token(token, futures::stream::iter([create]));
    let mut responses = client
        .streaming(requests, path, ProstCodec::default())
        .await
        .unwrap()
        .into_inner();
    assert!(receive(&mut responses).await.created);
    responses
}

async fn receive(responses: &mut Streaming<WatchResponse>) -> WatchResponse {
    timeout(TIMEOUT, responses.message())
        .await
        .unwrap()
        .unwrap()
        .unwrap()
}

#[tokio::test]
async fn watch_after_revoked_permission_is_cancelled_without_events() {
    let (node, channel) = connect_to_first(1).await;
    let mut anonymous = watch(&channel, "").await;
    enable_auth(&node, &channel).await;
    let end = receive(&mut anonymous).await;
    assert!(
        end.canceled && end.cancel_reason.ends_with("user name is empty"),
        "{end:?}"
    );

    let ann = log_in(&channel, "ann", "secret").await;
    let root = log_in(&channel, "root", "secret").await;
    let ann = ann.unwrap();
    let root = root.unwrap();
    for _ in 0..20 {
        let mut responses = watch(&channel, &ann).await;
        put(&channel, &ann, "a/1").await.unwrap();
        assert_eq!(receive(&mut responses).await.events.len(), 1);
        let forbid = AccountChange::Forbid {
            role: "r".to_owned(),
            key: "a/".into(),
            range_end: "a0".into(),
        };
        change_accounts(&node, forbid).await;
        put(&channel, &root, "a/1").await.unwrap();
        let end = receive(&mut responses).await;
        assert!(end.canceled && end.events.is_empty(), "{end:?}");
        assert_eq!(
            put(&channel, &ann, "a/1").await.unwrap_err().code(),
            Code::PermissionDenied
        );
        change_accounts(&node, permit("a/", "a0")).await;
    }
}

#[tokio::test]
async fn token_after_password_change_or_user_deletion_is_rejected() {
    let (node, channel) = connect_to_first(1).await;
    enable_auth(&node, &channel).await;
    let root = log_in(&channel, "root", "secret").await.unwrap();
    let ann = log_in(&channel, "ann", "secret").await.unwrap();
    put(&channel, &ann, "a/1").await.unwrap();

    let change = AuthUserChangePasswordRequest {
        name: "ann".to_owned(),
        password: "other".to_owned(),
        hashed_password: String::new(),
    };
    let method = "/etcdserverpb.Auth/UserChangePassword";
    let refused =
        call_as::<_, AuthUserChangePasswordResponse>(&channel, &ann, method, change.clone()).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    call_as::<_, AuthUserChangePasswordResponse>(&channel, &root, method, change)
        .await
        .unwrap();
    assert_eq!(
        put(&channel, &ann, "a/1").await.unwrap_err().code(),
        Code::Unauthenticated
    );
    log_in(&channel, "ann", "secret").await.unwrap_err();
    let ann = log_in(&channel, "ann", "other").await.unwrap();
    put(&channel, &ann, "a/1").await.unwrap();

    change_accounts(
        &node,
        AccountChange::DeleteUser {
            name: "ann".to_owned(),
        },
    )
    .await;
    assert_eq!(
        put(&channel, &ann, "a/1").await.unwrap_err().code(),
        Code::Unauthenticated
    );
    let range = RangeRequest {
        key: "a/1".into(),
        serializable: true,
        ..RangeRequest::default()
    };
    let refused =
        call_as::<_, RangeResponse>(&channel, &ann, "/etcdserverpb.KV/Range", range).await;
    assert_eq!(refused.unwrap_err().code(), Code::Unauthenticated);
}

#[tokio::test]
async fn lock_request_without_permission_fails_and_leaves_queue() {
    let (node, channel) = connect_to_first(1).await;
    enable_auth(&node, &channel).await;
    let root = log_in(&channel, "root", "secret").await.unwrap();
    let ann = log_in(&channel, "ann", "secret").await.unwrap();
    let lock = |token: &str, name: &'static str| {
        let channel = channel.clone();
        let token = token.to_owned();
        let request = LockRequest {
            name: name.into(),
            lease: 0,
        };
        async move { call_as::<_, LockResponse>(&channel, &token, "/v3lockpb.Lock/Lock", request).await }
    };
    let refused = lock(&ann, "b").await.unwrap_err();
    assert_eq!(refused.message(), "etcdserver: permission denied");
    let holder_key = lock(&root, "a/l").await.unwrap().key;

    let waiting = tokio::spawn(lock(&ann, "a/l"));
    let keys = async || {
        let range = RangeRequest {
            key: "a/l/".into(),
            range_end: "a/l0".into(),
            ..RangeRequest::default()
        };
        call_as::<_, RangeResponse>(&channel, &root, "/etcdserverpb.KV/Range", range)
            .await
            .unwrap()
            .count
    };
    eventually("two keys", async || keys().await >= 2).await;
    let forbid = AccountChange::RevokeRole {
        user: "ann".to_owned(),
        role: "r".to_owned(),
    };
    change_accounts(&node, forbid).await;
    let unlock = UnlockRequest { key: holder_key };
    call_as::<_, UnlockResponse>(&channel, &root, "/v3lockpb.Lock/Unlock", unlock)
        .await
        .unwrap();
    let refused = timeout(TIMEOUT, waiting)
        .await
        .unwrap()
        .unwrap()
        .unwrap_err();
    assert_eq!(refused.message(), "etcdserver: permission denied");
    eventually("no keys", async || keys().await == 0).await;
}

/// `UserAdd` has `hashedPassword` in field 4, and `UserChangePassword` in field 3. Empty fields are
/// not sent.
#[derive(Clone, prost::Message)]
struct WithHash {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    password: String,
    #[prost(string, tag = "3")]
    change_to: String,
    #[prost(string, tag = "4")]
    add_with: String,
}

/// Sets the password of the user bob, with `UserAdd` or `UserChangePassword`.
async fn set_password(
    channel: &Channel,
    method: &'static str,
    password: &str,
    hash: &str,
) -> Result<(), Status> {
    let root = log_in(channel, "root", "secret").await.unwrap();
    let mut request = WithHash {
        name: "bob".to_owned(),
        password: password.to_owned(),
        ..WithHash::default()
    };
    hash.clone_into(if method == USER_ADD {
        &mut request.add_with
    } else {
        &mut request.change_to
    });
    call_as::<_, AuthUserAddResponse>(channel, &root, method, request)
        .await
        .map(drop)
}

const USER_ADD: &str = "/etcdserverpb.Auth/UserAdd";
const CHANGE_PASSWORD: &str = "/etcdserverpb.Auth/UserChangePassword";

fn hashed(password: &str) -> String {
    STANDARD.encode(bcrypt::hash(password, 4).unwrap())
}

#[tokio::test]
async fn hashed_password_without_a_plain_password_is_stored() {
    let (node, channel) = connect_to_first(1).await;
    enable_auth(&node, &channel).await;
    for (method, password) in [(USER_ADD, "first"), (CHANGE_PASSWORD, "second")] {
        set_password(&channel, method, "", &hashed(password))
            .await
            .unwrap();
        log_in(&channel, "bob", "").await.unwrap_err();
        log_in(&channel, "bob", password).await.unwrap();
    }
    set_password(&channel, CHANGE_PASSWORD, "plain", &hashed("ignored"))
        .await
        .unwrap();
    log_in(&channel, "bob", "plain").await.unwrap();
}

#[tokio::test]
async fn empty_password_or_invalid_hash_is_refused() {
    let (node, channel) = connect_to_first(1).await;
    enable_auth(&node, &channel).await;
    for method in [USER_ADD, CHANGE_PASSWORD] {
        let no_hash = STANDARD.encode("no hash");
        for (hash, words) in [
            ("", "password is empty"),
            ("no base64", "is invalid"),
            (&no_hash, "is invalid"),
        ] {
            let error = set_password(&channel, method, "", hash).await.unwrap_err();
            assert!(
                error.code() == Code::InvalidArgument && error.message().contains(words),
                "{error}"
            );
        }
        set_password(&channel, method, "plain", "").await.unwrap();
    }
}

#[tokio::test]
async fn password_above_72_bytes_logs_in_but_cannot_be_set() {
    let (node, channel) = connect_to_first(1).await;
    enable_auth(&node, &channel).await;
    let [shorter, longest, too_long, imported] = [71, 72, 73, 128].map(|bytes| "p".repeat(bytes));
    set_password(&channel, USER_ADD, &longest, "")
        .await
        .unwrap();
    log_in(&channel, "bob", &longest).await.unwrap();
    log_in(&channel, "bob", &shorter).await.unwrap_err();
    let refused = set_password(&channel, CHANGE_PASSWORD, &too_long, "").await;
    assert_eq!(
        refused.unwrap_err().message(),
        "bcrypt: password length exceeds 72 bytes"
    );
    // A restore stores etcd's hash unchanged, as this request does.
    set_password(&channel, CHANGE_PASSWORD, "", &hashed(&imported))
        .await
        .unwrap();
    log_in(&channel, "bob", &imported).await.unwrap();
}
