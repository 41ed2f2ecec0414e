"""The released flags, data directories and snapshot files of `quorate-etcd`."""

import contextlib
import http.client
import json
import os
import shutil
import socket
import ssl
import subprocess
import tempfile
from base64 import b64encode
from pathlib import Path
from urllib.request import Request, urlopen

from common import CERTIFICATES, ENGINES, PATIENCE, Processes, accepting_flag, as_originals, expect, free_ports, output_of, reserved, wait_for
from etcd_client import call, stream

ALL_KEYS = {1: b"\0", 2: b"\0"}
LEASE, LEASE_SECONDS = 77, 3_000_000_000
# The ID -5, which only version 1 of the coordination store grants.
NEGATIVE_LEASE = (1 << 64) - 5
# Flags of etcd that are accepted, and have no effect.
IGNORED = """
    snapshot-count max-snapshots max-wals quota-backend-bytes backend-batch-interval backend-batch-limit backend-bbolt-freelist-type
    bootstrap-defrag-threshold-megabytes snapshot-catchup-entries max-learners wait-cluster-ready-timeout downgrade-check-time
    v2-deprecation raft-read-timeout raft-write-timeout max-concurrent-streams grpc-keepalive-min-time grpc-keepalive-interval
    grpc-keepalive-timeout watch-progress-notify-interval warning-apply-duration warning-unary-request-duration compaction-batch-limit
    compaction-sleep-interval corrupt-check-time compact-hash-check-time feature-gates logger log-format log-outputs
    log-rotation-config-json metrics distributed-tracing-address distributed-tracing-service-name distributed-tracing-instance-id
    distributed-tracing-sampling-rate auth-token cors host-whitelist client-cert-file client-key-file self-signed-cert-validity
    cipher-suites tls-min-version tls-max-version""".split()
IGNORED_SWITCHES = """
    txn-mode-write-with-shared-buffer stop-grpc-service-on-defrag enable-log-rotation disable-log-sampling enable-distributed-tracing
    socket-reuse-address pre-vote strict-reconfig-check initial-election-tick-advance experimental-initial-corrupt-check
    compact-hash-check-enabled enable-lease-checkpoint enable-lease-checkpoint-persist memory-mlock enable-pprof
    peer-skip-client-san-verification peer-client-cert-auth""".split()
# Switches that are accepted only if they are off.
OFF = "auto-tls peer-auto-tls socket-reuse-port enable-v2 enable-grpc-gateway unsafe-no-fsync force-new-cluster".split()
# Series of etcd's alert rules and dashboard, and of the health model.
SERIES = """
    etcd_server_is_leader etcd_server_leader_changes_seen_total etcd_server_proposals_committed_total etcd_server_proposals_failed_total
    etcd_mvcc_db_total_size_in_bytes etcd_mvcc_db_total_size_in_use_in_bytes etcd_disk_wal_fsync_duration_seconds
    etcd_disk_backend_commit_duration_seconds etcd_network_client_grpc_received_bytes_total grpc_server_handled_total
    process_resident_memory_bytes quorate_problems""".split()
ENVIRONMENT = {name: value for name, value in os.environ.items() if not name.startswith(("ETCD_", "NOTIFY_SOCKET"))}


class Members:
    """The members n1, n2, ... of one cluster, with these addresses for each other."""

    def __init__(self, processes, program, directory, engine, addresses, more=()):
        self.processes, self.program, self.directory, self.engine, self.more = processes, program, directory, engine, more
        self.peers = {f"n{number}": f"http://{address}" for number, address in enumerate(addresses, 1)}
        self.ports, self.running = free_ports(len(addresses)), []

    def flags(self):
        cluster = ",".join(f"{name}={url}" for name, url in self.peers.items())
        for (name, url), port in zip(self.peers.items(), self.ports):
            yield ["--name", name, "--data-dir", self.directory / name, "--engine", self.engine, "--bcrypt-cost", "4",
                   "--listen-client-urls", f"http://127.0.0.1:{port}", "--listen-peer-urls", url, "--initial-cluster", cluster,
                   "--initial-cluster-token", self.directory.name]

    def restore(self, source, *more):
        for flags in self.flags():
            output_of(self.program, "restore", source, *flags, *more, env=ENVIRONMENT)

    def __enter__(self):
        self.running = [self.processes.start(self.program, *flags, *self.more, env=ENVIRONMENT) for flags in self.flags()]
        for process, port in zip(self.running, self.ports):
            wait_until_healthy(self.processes, process, lambda port=port: get(port, "/health"))
        return self

    def __exit__(self, failure, *_):
        for process in self.running if failure is None else []:
            expect("the exit code of a member", 0, self.processes.stop(process))


def get(port, path, tls=None):
    return exchange(port, path, tls)[1]


def exchange(port, path, tls=None, body=None, headers=None):
    """The response to a GET, or to a POST of `body` as JSON, and the text of that response."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=PATIENCE)
    try:
        if tls:
            connection.sock = tls.wrap_socket(socket.create_connection(("127.0.0.1", port), PATIENCE), server_hostname="node-1.released.quorate")
        connection.request("POST" if body else "GET", path, json.dumps(body) if body else None, headers or {})
        response = connection.getresponse()
        return response, response.read().decode()
    finally:
        connection.close()


def wait_until_healthy(processes, process, get_health):
    def attempt():
        if process.poll() is None:
            expect("/health", "true", json.loads(get_health())["health"])

    wait_for("a healthy member", attempt)
    if process.poll() is not None:
        raise RuntimeError(f"a member has ended: {processes.words_of(process)}")


def log_in(port, user):
    return call(port, "Auth/Authenticate", {1: user, 2: f"password of {user}"}).text(2)


def fill(port, prefix, token):
    """Writes keys with a history, a lease, a role and a user."""
    lease = LEASE + len(prefix)
    for method, request in [
        ("KV/Put", {1: f"{prefix}/limit", 2: "100"}),
        ("KV/Put", {1: f"{prefix}/deleted", 2: "x"}),
        ("KV/Txn", {1: {1: 0, 2: 3, 3: f"{prefix}/limit", 7: "100"}, 2: {2: {1: f"{prefix}/limit", 2: "200"}}}),
        ("KV/DeleteRange", {1: f"{prefix}/deleted"}),
        ("Lease/LeaseGrant", {1: LEASE_SECONDS, 2: lease}),
        ("KV/Put", {1: f"{prefix}/leased", 2: "alive", 3: lease}),
        ("Auth/RoleAdd", {1: prefix}),
        ("Auth/RoleGrantPermission", {1: prefix, 2: {1: 2, 2: f"{prefix}/", 3: f"{prefix}0"}}),
        ("Auth/UserAdd", {1: prefix, 2: f"password of {prefix}"}),
        ("Auth/UserGrantRole", {1: prefix, 2: prefix}),
    ]:
        call(port, method, request, token)


def state_of(port, revision=None):
    """The keys at each revision, the leases and the accounts, as clients see them. A restored cluster is read at its restored `revision`."""
    token = log_in(port, "root")

    def keys_at(revision):
        responses = stream(port, "KV/Range", {**ALL_KEYS, 4: revision}, token)
        return [f"{pair.text(1)}={pair.text(5)}, created {pair.number(2)}, modified {pair.number(3)}, version {pair.number(4)}, "
                f"lease {pair.number(6)}" for pair in responses[0].messages(2)] if responses else "compacted"

    def lease_of(id):
        lease = call(port, "Lease/LeaseTimeToLive", {1: id, 2: 1}, token)
        return [id, lease.number(4), lease.texts(5)]

    def user_of(name):
        own = log_in(port, name)
        readable = [key for key in ("log/limit", "snapshot/limit") if stream(port, "KV/Range", {1: key}, own)]
        return [name, call(port, "Auth/UserGet", {1: name}, token).texts(2), readable]

    newest = call(port, "KV/Range", ALL_KEYS, token).messages(1)[0].number(3)
    if revision:
        expect("the keys after the restored revision", keys_at(revision), keys_at(newest))
    revision = revision or newest
    return {
        "revision": revision,
        "keys": {str(at): keys_at(at) for at in (2, 3, revision)},
        "leases": sorted(lease_of(lease.number(1)) for lease in call(port, "Lease/LeaseLeases", {}, token).messages(2)),
        "users": [user_of(name) for name in call(port, "Auth/UserList", {}, token).texts(2)],
        "anonymous reads": bool(stream(port, "KV/Range", ALL_KEYS)),
    }


def identity_of(port):
    """The IDs of the cluster and of its members, which clients and tools store."""
    listed = call(port, "Cluster/MemberList", {1: 1}, log_in(port, "root"))
    members = sorted([member.text(2), f"{member.number(1):x}", member.texts(3)] for member in listed.messages(2))
    return {"cluster": f"{listed.messages(1)[0].number(1):x}", "members": members}


def alone(processes, program, directory, engine):
    return Members(processes, program, directory, engine, [f"127.0.0.1:{free_ports(1)[0]}"])


def write_until_snapshot(port, cluster):
    """Fills the log until each member has written a snapshot. The values are zeros, so that the archive stays small."""
    token, snapshots = log_in(port, "root"), lambda: set(cluster.glob("*/log/snapshots/*.snap"))
    initial, put = snapshots(), json.dumps({"key": b64encode(b"large").decode(), "value": b64encode(bytes(1 << 20)).decode()}).encode()
    while len({snapshot.parent for snapshot in snapshots() - initial}) < 3:
        # The gRPC client sends only one frame.
        urlopen(Request(f"http://127.0.0.1:{port}/v3/kv/put", put, {"Authorization": token}), timeout=PATIENCE).close()
        call(port, "KV/Compact", {1: call(port, "KV/DeleteRange", {1: "large"}, token).messages(1)[0].number(3)}, token)


def write_directory(program, directory, engine):
    """Writes the directories of 3 members. On Multi-Paxos they are restored from a snapshot file. On Raft they write their own snapshots."""
    # A member's ID is derived from its address. So the addresses are fixed, and below the ports that the system hands out.
    addresses = [f"127.61.{ENGINES.index(engine) + 1}.{host}:17000" for host in (1, 2, 3)]

    def begin(port):
        fill(port, "snapshot", None)
        call(port, "KV/Compact", {1: 3})
        call(port, "Auth/UserAdd", {1: "root", 2: "password of root"})
        call(port, "Auth/RoleAdd", {1: "root"})
        call(port, "Auth/UserGrantRole", {1: "root", 2: "root"})
        call(port, "Auth/AuthEnable", {})

    with reserved(addresses), tempfile.TemporaryDirectory() as scratch, Processes() as processes:
        members, expected = Members(processes, program, directory / "cluster", engine, addresses), {}
        if engine == "multi-paxos":
            with alone(processes, program, Path(scratch), engine) as source:
                begin(source.ports[0])
                pieces = stream(source.ports[0], "Maintenance/Snapshot", {}, log_in(source.ports[0], "root"))
                (directory / "snapshot.db").write_bytes(b"".join(blob for piece in pieces for blob in piece.all(3)))
                expected["snapshot"] = state_of(source.ports[0])
            members.restore(directory / "snapshot.db")
        with members:
            port = members.ports[0]
            if "snapshot" not in expected:
                begin(port)
            if engine == "raft":
                write_until_snapshot(port, directory / "cluster")
            fill(port, "log", log_in(port, "root"))
            wait_for("version 1 of the store", lambda: call(port, "Lease/LeaseGrant", {1: LEASE_SECONDS, 2: NEGATIVE_LEASE}, log_in(port, "root")))
            expected = {"identity": identity_of(port), "state": state_of(port), **expected}
        # Spare segments hold no entries, and take longer to unpack than the log.
        for spare in directory.glob("cluster/*/log/*.new"):
            spare.unlink()
        return {"etcd": {"engine": engine, "addresses": addresses, **expected}}


def open_directory(program, directory, expected):
    as_originals(directory)
    with reserved(expected["addresses"]), Processes() as processes:
        with Members(processes, program, directory / "cluster", expected["engine"], expected["addresses"]) as members:
            for port in members.ports:
                expect("the identity of the cluster", expected["identity"], identity_of(port))
                expect("the state of a member", expected["state"], state_of(port))
            written = call(port, "KV/Put", {1: "log/later", 2: "1"}, log_in(port, "log"))
            expect("the next revision", expected["state"]["revision"] + 1, written.messages(1)[0].number(3))
        if "snapshot" in expected:
            restored = alone(processes, program, directory / "restored", expected["engine"])
            restored.restore(directory / "snapshot.db")
            with restored:
                expect("the restored state", expected["snapshot"], state_of(restored.ports[0], expected["snapshot"]["revision"]))


def keys_of(port):
    return [pair.text(1) for pair in call(port, "KV/Range", ALL_KEYS).messages(2)]


def write_archive(program, quorate, directory):
    """An archive that ends with a mistaken delete, and a member that was restored to the position before it and has not started yet."""
    addresses, archive = ["127.61.5.1:17000"], directory / "archive"
    with tempfile.TemporaryDirectory() as scratch, reserved(addresses), Processes() as processes:
        endpoint, secret = f"127.0.0.1:{free_ports(1)[0]}", Path(scratch) / "secret"
        secret.write_text("known to the operators of this check\n")
        operator_port = ["--listen-operator-address", endpoint, "--operator-secret-file", secret]
        with Members(processes, program, Path(scratch), "raft", addresses, operator_port) as source:
            archiver = processes.start(quorate, "--endpoint", endpoint, "--secret-file", secret, "archive", archive)
            wait_for("a base", lambda: expect("whether it exists", True, any(archive.glob("*.base"))))
            for method, key in (("Put", "kept"), ("Put", "deleted"), ("DeleteRange", "deleted")):
                call(source.ports[0], f"KV/{method}", {1: key})
            position = wait_for("the delete", lambda: position_of_delete(program, archive))
            processes.stop(archiver)
        Members(processes, program, directory / "cluster", "raft", addresses).restore(archive, "--until", position)
    return {"etcd_archive": {"addresses": addresses, "position": position}}


def position_of_delete(program, archive):
    positions = [line.split()[0] for line in output_of(program, "replay", archive, env=ENVIRONMENT).splitlines() if "Delete" in line]
    expect("the number of deletes", 1, len(positions))
    return positions[0]


def open_archive(program, directory, expected):
    as_originals(directory)
    expect("the position of the delete", expected["position"], position_of_delete(program, directory / "archive"))
    with reserved(expected["addresses"]), Processes() as processes:
        with Members(processes, program, directory / "cluster", "raft", expected["addresses"]) as members:
            expect("the keys that the release has restored", ["deleted", "kept"], keys_of(members.ports[0]))
        for name, until, keys in (("before", ["--until", expected["position"]], ["deleted", "kept"]), ("after", [], ["kept"])):
            restored = alone(processes, program, directory / name, "raft")
            restored.restore(directory / "archive", *until)
            with restored:
                expect(f"the keys {name} the delete", keys, keys_of(restored.ports[0]))


def flags(program):
    """Starts a member with every flag that was accepted, in each spelling."""
    with tempfile.TemporaryDirectory(prefix="released-") as directory, Processes() as processes:
        client, peer, metrics = free_ports(3)
        data, secret, peer_url = Path(directory) / "data", Path(directory) / "secret", f"https://node-1.released.quorate:{peer}"
        secret.write_text("known to all members of this check\n")
        files = {"cert-file": "node-1.pem", "key-file": "node-1.key", "trusted-ca-file": "authority.pem"}
        member = processes.start(
            program, "-name", "n1", "--engine=multi-paxos", "--listen-client-urls", f"https://127.0.0.1:{client}",
            "--advertise-client-urls", f"https://node-1.released.quorate:{client}", "--listen-peer-urls", f"https://127.0.0.1:{peer}",
            "--initial-advertise-peer-urls", peer_url, "--initial-cluster", f"n1={peer_url}", "--initial-cluster-state", "new",
            "--initial-cluster-token", "released", "--peer-secret-file", secret, "--heartbeat-interval", 50, "--election-timeout", 500,
            "--auto-compaction-mode", "revision", "--auto-compaction-retention", 1000, "--client-cert-auth", "--auth-token-ttl", 600,
            "--bcrypt-cost", 4, "--log-level", "warn",
            *(f"--{side}{flag}={CERTIFICATES / file}" for side in ("", "peer-") for flag, file in files.items()),
            *(word for flag in IGNORED for word in (f"--{flag}", 1)), *(f"--{flag}" for flag in IGNORED_SWITCHES),
            *(f"--{flag}=false" for flag in OFF),
            env={**ENVIRONMENT, "ETCD_DATA_DIR": data, "ETCD_LISTEN_METRICS_URLS": f"http://127.0.0.1:{metrics}", "ETCD_SERVICE_PORT": "1"})
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(CERTIFICATES / "authority.pem")
        tls.load_cert_chain(CERTIFICATES / "node-2.pem", CERTIFICATES / "node-2.key")
        wait_until_healthy(processes, member, lambda: get(client, "/health", tls))
        expect("the version of the API", "3.6.0", json.loads(get(client, "/version", tls))["etcdcluster"])
        expect("/readyz and /livez", ["ok\n"] * 2, [get(metrics, path) for path in ("/readyz", "/livez")])
        expect("whether the metrics show a leader", True, "etcd_server_has_leader 1\n" in get(metrics, "/metrics"))
        expect("the exit code", 0, processes.stop(member))
        expect("whether the log is in ETCD_DATA_DIR", True, (data / "log" / "IDENTITY").exists())
    version = subprocess.run([program, "--version"], capture_output=True, text=True, timeout=PATIENCE).stdout
    expect(f"whether {version!r} names the version of etcd", True, "speaks as etcd 3." in version)


def put_of(key, value=""):
    """A request of the JSON gateway."""
    return {"key": b64encode(key.encode()).decode(), "value": b64encode(value.encode()).decode()}


def gateway_and_limits(port):
    def status(path, body=None, **headers):
        return exchange(port, path, body=body, headers=headers)[0].status

    response, text = exchange(port, "/v3/kv/put", body=put_of("key", "value"), headers={"Origin": "http://page.example"})
    expect("the revision of a put", "2", json.loads(text)["header"]["revision"])
    expect("the allowed origin", "http://page.example", response.getheader("Access-Control-Allow-Origin"))
    found = json.loads(exchange(port, "/v3/kv/range", body={"key": put_of("key")["key"]})[1])["kvs"]
    expect("the value", [put_of("key", "value")["value"]], [pair["value"] for pair in found])
    expect("the status for another host", 421, status("/v3/kv/put", put_of("key"), Host="other.example"))
    transactions = [{"success": [{"request_put": put_of(key)} for key in keys]} for keys in ("ab", "abc")]
    expect("the statuses around --max-txn-ops", [200, 400], [status("/v3/kv/txn", each) for each in transactions])
    expect("the statuses around --max-request-bytes", [200, 400], [status("/v3/kv/put", put_of("key", "x" * size)) for size in (900, 1100)])

    metrics = dict(line.rsplit(" ", 1) for line in get(port, "/metrics").splitlines() if line and not line.startswith("#"))
    expect("the quota", 64 << 20, float(metrics["etcd_server_quota_backend_bytes"]))
    expect("the missing series", [], [name for name in SERIES if not any(each.startswith(name) for each in metrics)])
    expect("the status of an alarm", 200, status("/v3/maintenance/alarm", {"action": "ACTIVATE", "memberID": "1", "alarm": "NOSPACE"}))
    paths = ["/health", "/health?exclude=NOSPACE", "/livez/serializable_read", "/readyz/linearizable_read", "/readyz?exclude=non_learner"]
    expect("the health endpoints during an alarm", [503, 200, 200, 200, 200], list(map(status, paths)))


def configuration_file(program):
    """Starts a member with further flags, from a file."""
    with tempfile.TemporaryDirectory(prefix="released-") as directory, Processes() as processes, \
            socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        directory, (grpc, plain, encrypted, peer, other_peer) = Path(directory), free_ports(5)
        peer_url = f"https://127.0.0.1:{peer}"
        (directory / "config.yaml").write_text(f"""
            name: n1
            data-dir: {directory}/data
            wal-dir: {directory}/wal
            listen-client-urls: http://127.0.0.1:{grpc},unix://{directory}/socket
            listen-client-http-urls: http://127.0.0.1:{plain},https://127.0.0.1:{encrypted}
            advertise-client-urls: http://127.0.0.1:{grpc}
            listen-peer-urls: {peer_url},https://127.0.0.1:{other_peer}
            initial-advertise-peer-urls: {peer_url}
            initial-cluster: n1={peer_url}
            zone: a
            preferred-zone: a
            leader-priority: 9
            leader-placement: latency
            quota-backend-bytes: 64Mi
            max-txn-ops: 2
            max-request-bytes: 1000
            cors: http://page.example
            host-whitelist: 127.0.0.1
            auth-token: jwt,ttl=10m
            log-format: json
            tls-max-version: TLS1.2
            client-transport-security:
              auto-tls: true
            peer-transport-security:
              auto-tls: true
            """)
        systemd.bind(f"{directory}/systemd")
        systemd.settimeout(PATIENCE)
        member = processes.start(program, "--config-file", directory / "config.yaml", env={**ENVIRONMENT, "NOTIFY_SOCKET": directory / "systemd"})
        wait_until_healthy(processes, member, lambda: get(plain, "/health"))
        expect("the notification", True, b"READY=1" in systemd.recv(1024))
        gateway_and_limits(plain)
        expect("the keys over gRPC", 3, call(grpc, "KV/Range", ALL_KEYS).number(4))
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname, tls.verify_mode, tls.maximum_version = False, ssl.CERT_NONE, ssl.TLSVersion.TLSv1_2
        expect("/livez with a generated certificate", "ok\n", get(encrypted, "/livez", tls))
        expect("whether the Unix socket exists", True, (directory / "socket").is_socket())
        expect("the exit code", 0, processes.stop(member))
        expect("whether the log is in --wal-dir", True, (directory / "wal/log/IDENTITY").exists())
        expect("whether a log line has a level", True, "level" in json.loads(processes.words_of(member).splitlines()[0]))


def recovery(program):
    """A member survives alone, its directory is moved, and its snapshot is restored with the flags of `etcdutl`."""
    with tempfile.TemporaryDirectory(prefix="released-") as directory, Processes() as processes:
        directory = Path(directory)

        def serve(members, *flags):
            """Starts the first member, and returns its process."""
            member = processes.start(program, *next(members.flags()), *flags, env=ENVIRONMENT)
            wait_until_healthy(processes, member, lambda: get(members.ports[0], "/health"))
            expect(f"the key after a start with {flags}", "yes", call(members.ports[0], "KV/Range", {1: "saved"}).messages(2)[0].text(5))
            return member

        members = Members(processes, program, directory / "cluster", "raft", [f"127.0.0.1:{port}" for port in free_ports(2)])
        port = members.ports[0]
        with members:
            call(port, "KV/Put", {1: "saved", 2: "yes"})
        survivor = serve(members, "--force-new-cluster")
        expect("the members", ["n1"], [each.text(2) for each in call(port, "Cluster/MemberList", {}).messages(2)])
        saved = call(port, "KV/Range", ALL_KEYS).messages(1)[0].number(3)
        pieces = stream(port, "Maintenance/Snapshot", {})
        (directory / "snapshot.db").write_bytes(b"".join(blob for piece in pieces for blob in piece.all(3)))
        expect("the exit code", 0, processes.stop(survivor))

        (directory / "cluster/n1").rename(directory / "original")
        shutil.copytree(directory / "original", directory / "cluster/n1", ignore=shutil.ignore_patterns("*.new", "log.old"))
        refused = processes.start(program, *next(members.flags()), env=ENVIRONMENT)
        for flag in (accepting_flag(processes, refused), "--rejoin-if-damaged"):
            expect("the exit code", 0, processes.stop(serve(members, flag)))

        restored = alone(processes, program, directory / "restored", "raft")
        (directory / "restored/n1").mkdir(parents=True)
        words = [program, "snapshot", "restore", directory / "snapshot.db", "--skip-hash-check", "--bump-revision", "1000", "--mark-compacted"]
        ran = subprocess.run([*words, *next(restored.flags())], capture_output=True, text=True, env=ENVIRONMENT, timeout=PATIENCE)
        expect(f"the exit code of snapshot restore, which printed {ran.stderr!r},", 0, ran.returncode)
        serve(restored)
        revision = call(restored.ports[0], "KV/Range", ALL_KEYS).messages(1)[0].number(3)
        expect("that the revision has risen by at least 1000", True, revision >= saved + 1000)
        expect("a read at a skipped revision", [], stream(restored.ports[0], "KV/Range", {**ALL_KEYS, 4: saved + 1}))


def allowed_names(program):
    """A member admits only the client certificates with the allowed names."""
    files = {"cert-file": "node-1.pem", "key-file": "node-1.key", "trusted-ca-file": "authority.pem"}
    for kind, allowed in (("cn", "node-2"), ("hostname", "node-2.released.quorate")):
        with tempfile.TemporaryDirectory(prefix="released-") as directory, Processes() as processes:
            client, peer = free_ports(2)
            member = processes.start(
                program, "--data-dir", f"{directory}/data", "--listen-client-urls", f"https://127.0.0.1:{client}",
                "--listen-peer-urls", f"https://127.0.0.1:{peer}", "--client-cert-auth", f"--client-cert-allowed-{kind}", allowed,
                f"--peer-cert-allowed-{kind}", allowed.replace("2", "1"), "--peer-client-cert-file", CERTIFICATES / "node-1.pem",
                "--peer-client-key-file", CERTIFICATES / "node-1.key",
                *(f"--{side}{flag}={CERTIFICATES / file}" for side in ("", "peer-") for flag, file in files.items()), env=ENVIRONMENT)

            def health_for(name):
                tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
                tls.load_verify_locations(CERTIFICATES / "authority.pem")
                tls.load_cert_chain(CERTIFICATES / f"{name}.pem", CERTIFICATES / f"{name}.key")
                return get(client, "/health", tls)

            wait_until_healthy(processes, member, lambda: health_for("node-2"))
            with contextlib.suppress(OSError):
                raise RuntimeError(f"a client without the allowed {kind} has got {health_for('node-3')!r}")
