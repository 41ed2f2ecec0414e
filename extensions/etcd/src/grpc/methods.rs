//! [`methods`]: the gRPC methods of the API, with the labels of their metrics.

/// The names of each service's methods.
const SERVICES: [(&str, &str); 9] = [
    (
        "etcdserverpb.Auth",
        "AuthEnable AuthDisable AuthStatus Authenticate UserAdd UserGet UserList UserDelete UserChangePassword UserGrantRole \
         UserRevokeRole RoleAdd RoleGet RoleList RoleDelete RoleGrantPermission RoleRevokePermission",
    ),
    (
        "etcdserverpb.Cluster",
        "MemberAdd MemberRemove MemberUpdate MemberList MemberPromote",
    ),
    (
        "etcdserverpb.KV",
        "Range RangeStream Put DeleteRange Txn Compact",
    ),
    (
        "etcdserverpb.Lease",
        "LeaseGrant LeaseRevoke LeaseKeepAlive LeaseTimeToLive LeaseLeases",
    ),
    (
        "etcdserverpb.Maintenance",
        "Alarm Status Defragment Hash HashKV Snapshot MoveLeader",
    ),
    ("etcdserverpb.Watch", "Watch"),
    ("grpc.health.v1.Health", "Check Watch"),
    (
        "v3electionpb.Election",
        "Campaign Proclaim Leader Observe Resign",
    ),
    ("v3lockpb.Lock", "Lock Unlock"),
];

/// Returns the service, the name and the `grpc_type` of each method.
pub(super) fn methods() -> impl Iterator<Item = (&'static str, &'static str, &'static str)> {
    SERVICES.into_iter().flat_map(|(service, names)| {
        names
            .split_whitespace()
            .map(move |method| (service, method, kind(service, method)))
    })
}

/// Returns true if a method streams its responses.
pub(crate) fn is_stream(service: &str, method: &str) -> bool {
    kind(service, method) != "unary"
}

/// Returns the `grpc_type` of a method.
fn kind(service: &str, method: &str) -> &'static str {
    match (service, method) {
        ("etcdserverpb.Watch", _) | (_, "LeaseKeepAlive") => "bidi_stream",
        (_, "Watch" | "RangeStream" | "Snapshot" | "Observe") => "server_stream",
        _ => "unary",
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn methods_match_proto_files() {
        let files = [
            "etcdserver.proto",
            "auth.proto",
            "lock.proto",
            "election.proto",
            "health.proto",
        ];
        let mut declared = BTreeSet::new();
        for file in protox::compile(files, [concat!(env!("CARGO_MANIFEST_DIR"), "/proto")])
            .unwrap()
            .file
        {
            for (service, method) in file
                .service
                .iter()
                .flat_map(|it| it.method.iter().map(move |method| (it, method)))
            {
                let kind = match (method.client_streaming(), method.server_streaming()) {
                    (true, _) => "bidi_stream",
                    (false, true) => "server_stream",
                    (false, false) => "unary",
                };
                declared.insert(format!(
                    "{}.{}/{} {kind}",
                    file.package(),
                    service.name(),
                    method.name()
                ));
            }
        }
        assert_eq!(
            declared,
            methods()
                .map(|(service, method, kind)| format!("{service}/{method} {kind}"))
                .collect()
        );
    }
}
