//! [`PROGRAMS`]: the table of all programs and their ports.

use super::probe::Protocol::{
    self, Client, ClientWithTls, Etcd, Gossip, Grpc, GrpcWithTls, Http, Https, Member,
    MemberWithTls, Redis, RedisWithTls,
};

/// A program that runs a cluster with a single member.
pub(super) struct Program {
    /// The name of the package and of its executable, or `examples/NAME`.
    pub(super) name: &'static str,
    pub(super) cluster: &'static str,
    /// The arguments that open all ports to other machines. `NAME=VALUE` is a variable.
    pub(super) arguments: &'static str,
    /// The further arguments that protect these ports. Empty if `arguments` must have them.
    pub(super) credentials: &'static str,
    /// Whether a start without `credentials` fails before it creates the data directory.
    pub(super) fails_early: bool,
    /// The placeholder and the protocol of each port, and the file with its credential.
    pub(super) ports: &'static [(&'static str, Protocol, &'static str)],
}

const MEMBERS: (&str, Protocol, &str) = ("peer", Member, "member.secret");
const CLIENTS: (&str, Protocol, &str) = ("client", Client, "client.secret");
const PAGE: (&str, Protocol, &str) = ("page", Http("GET /status.json"), "page.secret");
const TLS_PAGE: (&str, Protocol, &str) = ("https", Https("GET /status.json"), "page.secret");
const SERVICE_CREDENTIALS: &str = "--secret-file member.secret --client-secret-file client.secret \
    --http-password-file page.secret --plaintext-passwords";

pub(super) const KV: Program = Program {
    name: "quorate-kv",
    cluster: "kv",
    arguments: "serve --engine raft --id 1 --data {data} --peer 1={host}:{peer} --listen 0.0.0.0:{redis} \
        --client-listen 0.0.0.0:{client} --http 0.0.0.0:{page}",
    credentials: "--secret-file member.secret --client-secret-file client.secret \
        --requirepass-file redis.secret --http-password-file page.secret --plaintext-passwords",
    fails_early: true,
    ports: &[MEMBERS, CLIENTS, PAGE, ("redis", Redis, "redis.secret")],
};

pub(super) const ETCD: Program = Program {
    name: "quorate-etcd",
    cluster: "etcd-cluster",
    arguments: "--name etcd --data-dir {data} --listen-peer-urls http://{host}:{peer} --bcrypt-cost 4 \
        --listen-client-urls http://0.0.0.0:{etcd} --advertise-client-urls http://{host}:{etcd} \
        --listen-operator-address 0.0.0.0:{operator} --operator-secret-file client.secret",
    credentials: "--peer-secret-file member.secret --plaintext-passwords",
    fails_early: true,
    ports: &[
        ("etcd", Etcd, "root.secret"),
        ("etcd", Grpc, "root.secret"),
        MEMBERS,
        ("operator", Client, "client.secret"),
    ],
};

pub(super) const BANK: Program = Program {
    name: "bank",
    cluster: "bank",
    arguments: "serve --id 1 --data {data} --peer 1={host}:{peer} --peer-listen {peer} --client-listen {client}",
    credentials: "--secret-file member.secret --client-admin-secret-file client.secret",
    fails_early: true,
    ports: &[MEMBERS, CLIENTS],
};

pub(super) const PROGRAMS: [Program; 14] = [
    KV,
    Program {
        arguments: "serve --engine raft --id 1 --data {data} --peer 1=127.0.0.1:{peer} --listen 127.0.0.1:{redis} \
            --tls-listen 0.0.0.0:{tls} --https 0.0.0.0:{https} --client-tls-cert node.pem --client-tls-key node.key",
        credentials: "--requirepass-file redis.secret --http-password-file page.secret",
        ports: &[("tls", RedisWithTls, "redis.secret"), TLS_PAGE],
        ..KV
    },
    Program {
        arguments: "serve --engine raft --data {data} --seeds {host}:{peer} --expect 2 --peer-listen 0.0.0.0:{peer} \
            --listen 127.0.0.1:{redis}",
        credentials: "--secret-file member.secret",
        ports: &[("peer", Gossip, "member.secret")],
        ..KV
    },
    Program {
        arguments: "serve --engine raft --id 1 --data {data} --peer 1={host}:{peer} --listen 127.0.0.1:{redis}",
        credentials: "--tls-cert node.pem --tls-key node.key --tls-ca ca.pem",
        ports: &[("peer", MemberWithTls, "member.pem")],
        ..KV
    },
    ETCD,
    Program {
        arguments: "--name etcd --data-dir {data} --listen-peer-urls http://{host}:{peer} \
            --listen-client-urls https://0.0.0.0:{etcd} --advertise-client-urls https://{host}:{etcd} \
            --cert-file node.pem --key-file node.key",
        credentials: "--peer-secret-file member.secret --client-cert-auth --trusted-ca-file client-ca.pem",
        ports: &[
            ("etcd", GrpcWithTls, "client.pem"),
            ("etcd", Https("POST /v3/kv/range"), "client.pem"),
        ],
        ..ETCD
    },
    Program {
        name: "reminders",
        cluster: "test",
        arguments: "serve --cluster test --id 1 --data {data} --peer 1={host}:{peer} --client-listen {client} \
            --gateway-listen {gateway} --http {page}",
        credentials: SERVICE_CREDENTIALS,
        fails_early: true,
        ports: &[
            MEMBERS,
            CLIENTS,
            PAGE,
            ("gateway", Http("POST /v1/queries"), "client.secret"),
        ],
    },
    Program {
        name: "reminders",
        cluster: "test",
        arguments: "serve --cluster test --id 1 --data {data} --peer 1=127.0.0.1:{peer} --client-listen 127.0.0.1:{client} \
            --gateway-listen 0.0.0.0:{gateway} --client-tls-cert node.pem --client-tls-key node.key",
        credentials: "--client-secret-file client.secret",
        fails_early: true,
        ports: &[("gateway", Https("POST /v1/queries"), "client.secret")],
    },
    Program {
        name: "reminders",
        cluster: "test",
        arguments: "serve --cluster test --id 1 --data {data} --peer 1=127.0.0.1:{peer} --client-listen 0.0.0.0:{client} \
            --gateway-listen 0.0.0.0:{gateway} --client-tls-cert node.pem --client-tls-key node.key",
        credentials: "--client-ca client-ca.pem",
        fails_early: true,
        ports: &[
            ("client", ClientWithTls, "client.pem"),
            ("gateway", Https("POST /v1/queries"), "client.pem"),
        ],
    },
    Program {
        name: "replicated-sqlite",
        cluster: "",
        arguments: "serve --id 1 --data {data} --peer 1=127.0.0.1:{peer} --gateway-listen 0.0.0.0:{gateway}",
        credentials: SERVICE_CREDENTIALS,
        fails_early: true,
        ports: &[("gateway", Http("GET /changes/invalid"), "client.secret")],
    },
    BANK,
    Program {
        name: "disk-partitions",
        cluster: "texts",
        arguments: "serve --id 1 --data {data} --peer 1={host}:{peer} --client-listen {client} \
            --gateway-listen {gateway} --http {page}",
        credentials: SERVICE_CREDENTIALS,
        fails_early: true,
        ports: &[
            MEMBERS,
            CLIENTS,
            PAGE,
            ("gateway", Http("POST /v1/queries"), "client.secret"),
        ],
    },
    Program {
        name: "examples/key_value",
        cluster: "key-value",
        arguments: "--secret-file member.secret --endpoints {host}:{client} node 1 --data {data} --peers {host}:{peer}",
        credentials: "",
        fails_early: false,
        ports: &[MEMBERS, ("client", Client, "member.secret")],
    },
    Program {
        name: "disk-state",
        cluster: "texts",
        arguments: "MEMBER_SECRET_FILE=member.secret ADMIN={host}:{client} QUORATE_SECRET_FILE=client.secret \
            1 {data} {host}:{peer}",
        credentials: "",
        fails_early: false,
        ports: &[MEMBERS, CLIENTS],
    },
];
