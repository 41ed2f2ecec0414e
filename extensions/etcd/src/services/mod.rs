//! etcd's gRPC services, each implemented on [`MemberHandle`](crate::member::MemberHandle).

pub(crate) mod auth;
mod cluster;
mod health;
pub(crate) mod kv;
mod lease;
mod lock;
mod maintenance;
pub(crate) mod watch;
