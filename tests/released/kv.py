"""The released flags, commands and data directories of `kv`."""

import json
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from urllib.error import HTTPError

import cli
from common import CERTIFICATES, PATIENCE, Cluster, Processes, Redis, expect, free_ports, output_of, reserved, wait_for


def same(words, expected, found):
    """Errors are compared by their first word, for people read the rest. What differs each time stands as '*'."""
    if expected == "*":
        return
    if isinstance(expected, str) and expected.startswith("-"):
        expected, found = expected[1:].split(" ")[0], str(found).split(" ")[0] if isinstance(found, Redis.Error) else found
    if found != expected:
        raise RuntimeError(f"{' '.join(map(str, words))}\n  was answered {expected!r}\n  and is now   {found!r}")


def open_directory(kv, folder, engine, answers):
    """A cluster of the released kv goes on in another place, at other addresses, with every answer that it gave."""
    with Processes() as processes:
        cluster = Cluster(processes, kv, folder, moved=(1, 2, 3))
        for id in cluster.client:
            cluster.start(id)
        connections = [cluster.connect(id) for id in cluster.client]
        status, members = cluster.admin(1, "status"), cluster.admin(1, "members")
        if f"({engine})" not in status:
            raise RuntimeError(f"its engine was {engine}, and is now: {status}")
        for id, address in cluster.peer.items():
            # Of founders `--peer` tells; where a member is that was added stands in the log.
            if re.search(rf"node {id}: .*, at ", members):
                cluster.admin(id % 3 + 1, "address", id, address)
        for connection in connections:
            for words, expected in answers:
                same(words, expected, connection.patiently(*words))
        same(["SET", "later", "1"], "OK", connections[1].patiently("SET", "later", "1"))
        cluster.stop()


def open_zones(kv, quorate, folder, expected):
    """A cluster keeps its ID and its keys. Its log has labels, a timer, and writes of `quorate bench`."""
    with cli.operating_kv(quorate, kv, folder, moved=(1, 2, 3)) as (operator, cluster):
        members = [{"zone": f"zone-{id}"} for id in cluster.client]
        status = {"cluster_id": expected["cluster_id"], "engine": expected["engine"], "members": members}
        wait_for("the status of all members", lambda: operator.json([{"status": status}] * 3, "status"))
        for connection in map(cluster.connect, cluster.client):
            for words, answer in expected["answers"]:
                same(words, answer, connection.patiently(*words))
        same(["SET", "later", "1"], "OK", connection.patiently("SET", "later", "1"))


def write_local(kv, directory, *flags):
    """The directory of the README's first command. The flags select Raft in a build that has further engines."""
    with Processes() as processes:
        port = free_ports(3)[0]
        process = processes.start(kv, "--data", directory, "--port", port, *flags)
        connection = Redis(port)
        connection.patiently("SET", "greeting", "hello")
        for _ in range(3):
            connection.patiently("INCR", "visits")
        processes.stop(process)
        return {"local": [(["GET", "greeting"], "hello"), (["GET", "visits"], "3"), (["DBSIZE"], 2)]}


def write_members(kv, quorate, directory):
    """Leaderless Paxos has replaced member 1 by member 4, and has the learner 5. Member 2 has these changes in a snapshot."""
    addresses = [f"127.61.4.{host}:17000" for host in range(1, 6)]
    with reserved(addresses), cli.operating_kv(quorate, kv, directory, "--engine", "paxos", ids=range(1, 6), joins=(4, 5),
                                               addresses=addresses) as (_, cluster):
        expect("INCR", 1, cluster.connect(1).patiently("INCR", "count"))
        for words in (["add", 4, cluster.peer[4]], ["promote", 4], ["remove", 1], ["add", 5, cluster.peer[5]], ["snapshot"]):
            cluster.admin(2, *words)
        cluster.processes.stop(cluster.members.pop(1))
        shutil.rmtree(directory / "node-1")
        for count, id in enumerate(cluster.members, 2):
            expect("INCR", count, cluster.connect(id).patiently("INCR", "count"))
        cluster.stop()
    return {"members": addresses}


def open_members(kv, quorate, directory, addresses):
    with reserved(addresses), cli.operating_kv(quorate, kv, directory, moved=range(2, 6), ids=range(1, 6), joins=(4, 5),
                                               addresses=addresses, down=(1,)) as (operator, cluster):
        members = [{"node": "2", "votes": True}, {"node": "3", "votes": True}, {"node": "4", "votes": True, "address": addresses[3]},
                   {"node": "5", "votes": False, "address": addresses[4]}]
        for id in cluster.members:
            expect(f"the count on node {id}", "5", cluster.connect(id).patiently("GET", "count"))
            operator.json(members, "members", "-e", f"127.0.0.1:{cluster.sessions[id]}")
        # The remaining members are a majority only of the new voters.
        cluster.processes.stop(cluster.members.pop(2))
        wait_for("a write of the new voters", lambda: expect("SET", "OK", cluster.connect(4).ask("SET", "later", "1")))


def expect_rolled_back(cluster):
    cluster.start(3)
    node = cluster.members.pop(3)
    expect("the exit code of the node whose disk was rolled back", 1, node.wait(PATIENCE))
    printed = cluster.processes.words_of(node)
    expect(f"whether {printed!r} names the rollback", True, "was rolled back" in printed)


def write_rolled_back(kv, quorate, directory):
    """Member 3 has learned from the other members that its disk was rolled back."""
    with tempfile.TemporaryDirectory() as image, cli.operating_kv(quorate, kv, directory, "--engine", "raft") as (_, cluster):
        cluster.processes.stop(cluster.members[3])
        subprocess.run(["cp", "-a", "--sparse=always", directory / "node-3", image], check=True)
        cluster.start(3)
        for count in range(1, 21):
            expect("INCR", count, cluster.connect(3).patiently("INCR", "count"))
        cluster.processes.stop(cluster.members[3])
        shutil.rmtree(directory / "node-3")
        shutil.move(f"{image}/node-3", directory)
        cluster.moved.add(3)
        expect_rolled_back(cluster)
        cluster.stop()
    return {"rolled_back": "20"}


def open_rolled_back(kv, directory, count):
    """No member runs that remembers the later state, so only the mark in the log can keep member 3 from starting."""
    with Processes() as processes:
        cluster = Cluster(processes, kv, directory, moved=(1, 2, 3))
        expect_rolled_back(cluster)
        cluster.start(1)
        cluster.start(2)
        expect("the count", count, cluster.connect(1).patiently("GET", "count"))


def members(kv, commands):
    """The flags of `kv serve` and `kv client`, and each command."""
    with tempfile.TemporaryDirectory(prefix="released-") as folder, Processes() as processes:
        credentials, secret = CERTIFICATES, Path(folder) / "secret"
        secret.write_text("known to all members of this check\n")
        cluster = Cluster(processes, kv, folder, [
            "--cluster", "released", "--engine", "raft", "--lease-drift-ppm", 1000, "--election-timeout-ms", 1000, "--rejoin-if-damaged",
            "--key-bytes-max", 100, "--value-bytes-max", 1000, "--request-bytes-max", 100_000, "--connections-max", 50,
            "--pipeline-depth-max", 16, "--secret-file", secret, "--tls-ca", credentials / "authority.pem",
        ], ids=(1, 2, 3, 4), joins=(4,))
        for id in cluster.client:
            cluster.start(id, ["--tls-cert", credentials / f"node-{id}.pem", "--tls-key", credentials / f"node-{id}.key"])
        connection = cluster.connect(1)
        connection.patiently("DBSIZE")
        for words, expected in commands:
            same(words, expected, connection.ask(*words))
        connection = cluster.connect(2)
        same(["SET", "a key of more than 100 bytes"], "-ERR", connection.ask("SET", "k" * 101, ""))
        same(["SET", "a value of more than 1000 bytes"], "-ERR", connection.ask("SET", "k", "v" * 1001))

        at = cluster.peer[4]
        for errand in (["add", 4, at], ["promote", 4], ["address", 4, at], ["transfer", 4], ["transfer"], ["snapshot"], ["status"]):
            cluster.admin(3, *errand)
        same(["ADMIN", "MEMBERS"], 4, cluster.admin(3, "members").count("node "))
        client = ["client", "--servers", cluster.servers(), "--cluster", "released", "--deadline", 30]
        same(["kv", "client", "INCR"], "1\n", output_of(kv, *client, "INCR", "visits"))
        same(["kv", "client"], "2\n2\n(nil)\n", output_of(kv, *client, lines="INCR visits\nGET visits\nGET none\n"))
        cluster.admin(1, "remove", 4)
        same(["members that ended well"], [0, 0, 0, 0], cluster.stop())


def by_itself(kv):
    """The flags of `kv` without a subcommand, and of `kv recover`."""
    with tempfile.TemporaryDirectory(prefix="released-") as folder, Processes() as processes:
        data, port = Path(folder) / "data", free_ports(6)[0]
        three = processes.start(kv, "--data", data, "--port", port, "--client-port", port + 3, "--cluster", "old",
                                "--engine", "multi-paxos", "--election-timeout-ms", 1000)
        same(["SET", "saved", "yes"], "OK", Redis(port).patiently("SET", "saved", "yes"))
        same(["GET", "saved"], "yes", Redis(port + 2).patiently("GET", "saved"))
        servers = ",".join(f"{id}=127.0.0.1:{port + 2 + id}" for id in (1, 2, 3))
        same(["kv", "client", "INCR"], "1\n", output_of(kv, "client", "--servers", servers, "--cluster", "old", "INCR", "visits"))
        same(["kv ended well"], 0, processes.stop(three))

        survivor = ["recover", data / "node-2", "--cluster", "old"]
        store = re.search(r"\b[0-9a-f]{32}\b", output_of(kv, *survivor))
        if store is None:
            raise RuntimeError("kv recover does not name the disk any more")
        cluster = Cluster(processes, kv, folder, ["--cluster", "new"], ids=(1,))
        output_of(kv, *survivor, "--new-cluster", "new", "--into", Path(folder) / "node-1", "--accept-loss-of", store[0],
            "--id", 1, "--initial-members", 1)
        cluster.start(1)
        same(["GET", "saved"], "yes", cluster.connect(1).patiently("GET", "saved"))


def credentials(kv, quorate):
    """Further flags of `kv serve`, its status page, its log in JSON, and the reload on SIGHUP."""
    with tempfile.TemporaryDirectory(prefix="released-") as folder, Processes() as processes:
        folder, (http, tls) = Path(folder), free_ports(2)
        for name in ("secret", "writer", "page"):
            (folder / name).write_text(f"the first {name} of this check\n")
        files = {"cert": "node-1.pem", "key": "node-1.key"}
        cluster = Cluster(processes, kv, folder, [
            "--engine", "raft", "--zone", "a", "--leader-priority", 9, "--leader-placement", "latency", "--log-format", "json",
            "--scrub-rate", "1Mi", "--scrub-interval", "1h30m", "--election-timeout-ms", "1.5s", "--http", f"127.0.0.1:{http}",
            "--http-password-file", folder / "page", "--client-read-secret-file", folder / "secret",
            "--client-secret-file", folder / "writer", "--tls-listen", f"127.0.0.1:{tls}", "--tls-verify-hosts",
            "--tls-ca", CERTIFICATES / "authority.pem", "--client-tls-issuer", CERTIFICATES / "authority.pem",
            *(f"--{side}tls-{flag}={CERTIFICATES / file}" for side in ("", "client-") for flag, file in files.items()),
        ], ids=(1,))
        cluster.start(1)
        cluster.connect(1).patiently("DBSIZE")
        address, endpoint = f"127.0.0.1:{http}", f"127.0.0.1:{cluster.sessions[1]}"
        reader = cli.Operator(quorate, {"endpoints": [endpoint]}, folder)
        reader.variables.update(QUORATE_TLS_CA=CERTIFICATES / "authority.pem", QUORATE_TLS_SERVER_NAME="node-1.released.quorate")
        wait_for("the client port", lambda: reader.json([{"status": {"ready": True}}], "status"))
        reader.json(cli.FAILED, "snapshot", code=1)

        def is_refused(password):
            try:
                status = json.loads(cli.page(address, "/status.json", password))
            except HTTPError as error:
                expect("the status of a refusal", 401, error.code)
                return True
            cli.match("/status.json: $", {"cluster_id": str, "checked_at_ms": int, "members": [cli.MEMBER_HEALTH]}, status)
            return False

        passwords = [f"the {which} page of this check" for which in ("first", "second", "third")]
        wait_for("the page", lambda: expect("the refused passwords", [False, True, True], list(map(is_refused, passwords))))
        expect("whether /metrics has the problems", True, "quorate_problems{" in cli.page(address, "/metrics", passwords[0]))
        (folder / "page").write_text(f"{passwords[1]}\naccept: {passwords[2]}\n")
        (folder / "secret").write_text("the second secret of this check\n")
        cluster.members[1].send_signal(signal.SIGHUP)
        wait_for("the reload", lambda: expect("the refused passwords", [True, False, False], list(map(is_refused, passwords))))
        wait_for("the new secret", lambda: reader.json([{"status": {"ready": True}}], "status"))
        same(["kv ended well"], [0], cluster.stop())
        lines = [json.loads(line) for line in processes.words_of(cluster.members[1]).splitlines() if line.startswith("{")]
        cli.match("the first line of the log: $", [{"timestamp": str, "level": str}], lines[:1])


def discovery(kv, quorate):
    """Empty machines wait for a restored machine, and join it. A machine that stops leaves the cluster."""
    with tempfile.TemporaryDirectory(prefix="released-") as folder, Processes() as processes:
        folder, (peers, clients, pages) = Path(folder), (free_ports(2) for _ in range(3))
        operator = cli.save(quorate, kv, folder)
        operator.text("restore", folder / "backup", "--new-cluster", "found", "--into", folder / "machine-0")

        def start(number):
            return processes.start(
                kv, "serve", "--engine", "raft", "--cluster", "found", "--data", folder / f"machine-{number}", "--secret-file", folder / "secret",
                "--seeds", ", ".join(f"127.0.0.1:{port}" for port in peers), "--expect", 1, "--voters", 1, "--no-bootstrap",
                "--leave-on-stop", "--peer-listen", f"127.0.0.1:{peers[number]}",
                "--listen", f"127.0.0.1:{clients[number]}", "--http", f"127.0.0.1:{pages[number]}")

        def expect_members(*roles):
            status = json.loads(cli.page(f"127.0.0.1:{pages[0]}", "/status.json"))
            expect("the roles of the members", list(roles), sorted(member["role"] for member in status.get("members", [])))

        standby = start(1)
        waiting = wait_for("the page of a waiting machine", lambda: json.loads(cli.page(f"127.0.0.1:{pages[1]}", "/status.json")))
        cli.match("/status.json of a waiting machine: $", {"state": "waiting", "cluster": "found", "ready": False, "waiting_for": str}, waiting)
        start(0)
        wait_for("the standby", lambda: expect_members("leader", "learner"))
        same(["GET", "saved"], "yes", Redis(clients[1]).patiently("GET", "saved"))
        same(["the standby ended well"], 0, processes.stop(standby))
        wait_for("the removal of the standby", lambda: expect_members("leader"))
