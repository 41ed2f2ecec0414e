"""The released flags, commands and data directories of `kv`."""

import re
import subprocess
import tempfile
from pathlib import Path

from common import CERTIFICATES, PATIENCE, Cluster, Processes, Redis, free_ports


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
        cluster = Cluster(processes, kv, folder, ["--moved"])
        for id in cluster.client:
            cluster.start(id)
        connections = [cluster.connect(id) for id in cluster.client]
        status, members = cluster.admin(1, "status"), cluster.admin(1, "members")
        if f"({engine})" not in status:
            raise RuntimeError(f"its engine was {engine}, and is now: {status}")
        for id, port in cluster.peer.items():
            # Of founders `--peer` tells; where a member is that was added stands in the log.
            if re.search(rf"node {id}: .*, at ", members):
                cluster.admin(id % 3 + 1, "address", id, f"127.0.0.1:{port}")
        for connection in connections:
            for words, expected in answers:
                same(words, expected, connection.patiently(*words))
        same(["SET", "later", "1"], "OK", connections[1].patiently("SET", "later", "1"))
        cluster.stop()


def start_local(processes, kv, folder, *flags):
    """`kv` without a subcommand, as the README starts it. Returns the process and its first port."""
    port = free_ports(3, in_a_row=True)[0]
    return processes.start(kv, "--data", folder, "--port", port, *flags), port


def open_local(kv, folder, answers):
    with Processes() as processes:
        process, port = start_local(processes, kv, folder, "--accept-moved-data")
        for connection in (Redis(port + offset) for offset in range(3)):
            for words, expected in answers:
                same(words, expected, connection.patiently(*words))
        same(["INCR", "visits"], 4, connection.patiently("INCR", "visits"))
        same(["kv ended well"], 0, processes.stop(process))


def say(kv, *words, lines=None):
    """What a command of kv prints, if it says that it went well."""
    ran = subprocess.run([kv, *map(str, words)], input=lines, capture_output=True, text=True, timeout=2 * PATIENCE)
    if ran.returncode != 0:
        raise RuntimeError(f"kv {' '.join(map(str, words))}\n  ended with {ran.returncode}: {ran.stdout}{ran.stderr}")
    return ran.stdout


def members(kv, commands):
    """Every flag of `kv node` and `kv join`, `kv admin` and `kv client`, in the old spelling, and each command."""
    with tempfile.TemporaryDirectory(prefix="released-") as folder, Processes() as processes:
        credentials, secret = CERTIFICATES, Path(folder) / "secret"
        secret.write_text("known to all members of this check\n")
        cluster = Cluster(processes, kv, folder, [
            "--cluster", "released", "--engine", "raft", "--lease-drift-ppm", 1000, "--election-timeout-ms", 1000, "--quarantine",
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

        at = f"127.0.0.1:{cluster.peer[4]}"
        for errand in (["add", 4, at], ["promote", 4], ["address", 4, at], ["transfer", 4], ["transfer"], ["snapshot"], ["status"]):
            cluster.admin(3, *errand)
        same(["kv", "admin", "members"], 4, cluster.admin(3, "members").count("node "))
        client = ["client", "--servers", cluster.servers(), "--cluster", "released", "--deadline", 30]
        same(["kv", "client", "INCR"], "1\n", say(kv, *client, "INCR", "visits"))
        same(["kv", "client"], "2\n2\n(nil)\n", say(kv, *client, lines="INCR visits\nGET visits\nGET none\n"))
        cluster.admin(1, "remove", 4)
        same(["members that ended well"], [0, 0, 0, 0], cluster.stop())


def by_itself(kv):
    """The flags of `kv` without a subcommand, and of `kv unsafely-recover`."""
    with tempfile.TemporaryDirectory(prefix="released-") as folder, Processes() as processes:
        data, port = Path(folder) / "data", free_ports(6, in_a_row=True)[0]
        three = processes.start(kv, "--data", data, "--port", port, "--sessions-port", port + 3, "--cluster", "old",
                                "--engine", "multi-paxos", "--election-timeout-ms", 1000)
        same(["SET", "saved", "yes"], "OK", Redis(port).patiently("SET", "saved", "yes"))
        same(["GET", "saved"], "yes", Redis(port + 2).patiently("GET", "saved"))
        servers = ",".join(f"{id}=127.0.0.1:{port + 2 + id}" for id in (1, 2, 3))
        same(["kv", "client", "INCR"], "1\n", say(kv, "client", "--servers", servers, "--cluster", "old", "INCR", "visits"))
        same(["kv ended well"], 0, processes.stop(three))

        survivor = ["unsafely-recover", "--id", 2, "--data", data / "node-2", "--cluster", "old"]
        store = re.search(r"\b[0-9a-f]{32}\b", say(kv, *survivor))
        if store is None:
            raise RuntimeError("kv unsafely-recover does not name the disk any more")
        cluster = Cluster(processes, kv, folder, ["--cluster", "new"], ids=(1,))
        say(kv, *survivor, "--new-cluster", "new", "--into", Path(folder) / "node-1", "--accept-loss-of", store[0],
            "--founder", 1, "--founders", 1)
        cluster.start(1)
        same(["GET", "saved"], "yes", cluster.connect(1).patiently("GET", "saved"))
