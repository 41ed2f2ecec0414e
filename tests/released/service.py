"""The data of programs on `quorate-service`: clusters with idempotency keys, archives, changed engines, restores and recoveries."""

import contextlib
import http.client
import json
import os
import re
import subprocess

from cli import SECRET, Operator, match
from common import PATIENCE, Processes, as_originals, expect, free_ports, output_of, wait_for

MEMBERS = (1, 2, 3)
# The idempotency keys in the order of their use, each with its amount and its response. A snapshot follows the first key.
KEYS = {"in the snapshot": (1, 1), "in the log": (10, 11), "last": (100, 111)}


class Nodes:
    """The nodes of one cluster, with their data in `directory`/ID. The secret is beside that directory."""

    def __init__(self, processes, program, directory, ids=MEMBERS, flags=(), environment=None):
        self.processes, self.program, self.directory, self.flags = processes, program, directory, flags
        self.environment = {**os.environ, **(environment or {})}
        self.peer, self.client, self.gateway = (dict(zip(ids, free_ports(len(ids)))) for _ in range(3))
        (directory.parent / "secret").write_text(SECRET)
        self.operator = Operator(program, {"endpoints": [f"127.0.0.1:{port}" for port in self.client.values()]}, directory.parent)
        self.running = {}

    def start(self, id, *more):
        peers = ",".join(f"{peer}=127.0.0.1:{port}" for peer, port in self.peer.items())
        self.running[id] = self.processes.start(
            self.program, "serve", "--id", id, "--data", self.directory / str(id), "--peer", peers,
            "--client-listen", f"127.0.0.1:{self.client[id]}", "--gateway-listen", f"127.0.0.1:{self.gateway[id]}",
            "--client-admin-secret-file", self.directory.parent / "secret", *self.flags, *more, env=self.environment)

    def stop(self):
        expect("the exit codes of the nodes", [0] * len(self.running), [self.processes.stop(node) for node in self.running.values()])

    @contextlib.contextmanager
    def request(self, id, method, path, body=None, headers=None):
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.gateway[id], timeout=PATIENCE)) as connection:
            connection.request(method, path, body, {"Authorization": f"Bearer {SECRET.strip()}", **(headers or {})})
            yield connection.getresponse()

    def post(self, id, path, body, headers=None, status=200):
        """Repeats a request until its response has this status. Returns the JSON of that response."""

        def attempt():
            with self.request(id, "POST", path, json.dumps(body), headers) as response:
                text = response.read().decode()
                expect(f"the status of {text}", status, response.status)
                return json.loads(text)

        return wait_for(f"{path} at node {id} of {self.directory.name}", attempt)

    def add(self, id, key, amount, status=200):
        return self.post(id, "/v1/commands", {"Add": amount}, {"Idempotency-Key": key}, status)

    def change(self, id, cursor):
        """The first command of the change stream after `cursor`."""
        with self.request(id, "GET", f"/v1/changes?from={cursor}") as response:
            expect("the status of the change stream", 200, response.status)
            return next(change for change in map(json.loads, response) if list(change) != ["cursor"])

    def expect_keys(self, count):
        """Each node has the commands of the first `count` keys, and applies none of them again."""
        keys = list(KEYS.items())[:count]
        for id in self.running:
            for key, (amount, response) in keys:
                match(f"the retry of {key!r}: $", {"response": response, "replayed": True}, self.add(id, key, amount))
            match("another command with a used key: $", {"error": {"code": "key_reused"}}, self.add(id, key, amount + 1, 422))
            expect(f"the total on node {id} of {self.directory.name}", {"answer": response}, self.post(id, "/v1/queries", None))

    def status(self):
        return wait_for("the status", lambda: self.operator.json([{"status": {"cluster_id": str}}] * len(self.peer), "status"))[0]["status"]


@contextlib.contextmanager
def serving(program, directory, **options):
    with Processes() as processes:
        nodes = Nodes(processes, program, directory, **options)
        for id in nodes.peer:
            nodes.start(id)
        yield nodes
        nodes.stop()


def copy(source, to):
    subprocess.run(["cp", "-a", "--sparse=always", source, to], check=True)
    as_originals(to)


def commands_of(program, source):
    """The position and the command of each line of `log`."""
    return [[line["position"], line["command"]] for line in map(json.loads, output_of(program, "log", source, "--json").splitlines())]


def recover(program, survivor, name, *until):
    """Bootstraps the cluster `name` beside that of the survivor."""
    store = json.loads(output_of(program, "--json", "recover", survivor, *until))["store"]
    output_of(program, "recover", survivor, *until, "--new-cluster", name, "--into", survivor.parents[1] / name / "1",
              "--accept-loss-of", store, "--yes")


def restore(program, source, name, *until):
    output_of(program, "restore", source, *until, "--new-cluster", name, "--into", source.parent / name / "1", "--yes")


def change_engine(program, source, directory, engine):
    copy(source, directory)
    for id in MEMBERS:
        others = [source / str(other) for other in MEMBERS if other != id]
        output_of(program, "change-engine", directory / str(id), *others, "--engine", engine, "--yes")


def write_cluster(program, directory):
    """Writes `cluster`, with its archive and a backup."""
    with Processes() as processes:
        nodes, archive = Nodes(processes, program, directory / "cluster"), directory / "archive"
        nodes.start(1, "--archive", archive)
        nodes.start(2)
        nodes.start(3)
        wait_for("a base", lambda: expect("whether it exists", True, any(archive.glob("*.base"))))
        for id, (key, (amount, response)) in zip(MEMBERS, KEYS.items()):
            expect(f"the response to {key!r}", response, nodes.add(id, key, amount)["response"])
            if id == 1:
                cursor = nodes.change(1, "start")["cursor"]
                for port in nodes.client.values():
                    nodes.operator.text("snapshot", "-e", f"127.0.0.1:{port}")
            if id == 2:
                nodes.operator.text("backup", directory / "backup")
        wait_for("the archive", lambda: expect("the number of its commands", len(KEYS), len(commands_of(program, archive))))
        for id in MEMBERS:
            nodes.post(id, "/v1/queries", None)
        cluster_id = nodes.status()["cluster_id"]
        nodes.stop()
    return {"cluster_id": cluster_id, "cursor": cursor, "commands": commands_of(program, archive)}


def write_stopped(program, directory):
    """Writes a node that has stopped at a command which follows the first two keys. Returns the position of that command."""
    with Processes() as processes:
        nodes = Nodes(processes, program, directory, ids=(1,))
        nodes.start(1)
        for key, (amount, _) in list(KEYS.items())[:2]:
            nodes.add(1, key, amount)
        with contextlib.suppress(OSError), nodes.request(1, "POST", "/v1/commands", '"Panic"'):
            pass
        expect("the exit code of the stopped node", 1, nodes.running[1].wait(PATIENCE))
    return commands_of(program, directory / "1")[-1][0]


def write(program, directory):
    """Beside the cluster, leaves directories that the operator's commands have created. Only `changed` has started since."""
    expected = write_cluster(program, directory)
    output_of(program, "rehearse", directory / "archive", "--record", directory / "responses")
    restore(program, directory / "archive", "restored", "--until", expected["commands"][-1][0])
    change_engine(program, directory / "cluster", directory / "changing", "multi-paxos")
    change_engine(program, directory / "cluster", directory / "changed", "paxos")
    with serving(program, directory / "changed") as nodes:
        nodes.expect_keys(3)
    stopped_at = write_stopped(program, directory / "stopped")
    recover(program, directory / "stopped/1", "recovered", "--until", stopped_at)
    return {"service": program.name, **expected, "stopped_at": stopped_at}


def read(program, directory, clock, expected):
    as_originals(directory)
    for name, engine in (("cluster", "raft"), ("changing", "multi-paxos"), ("changed", "paxos")):
        with serving(program, directory / name, environment=clock) as nodes:
            nodes.expect_keys(3)
            match(f"the status of {name}: $", {"engine": engine, "cluster_id": expected["cluster_id"]}, nodes.status())
            if name == "cluster":
                match("the change after the cursor: $", {"command": {"Add": 10}}, nodes.change(2, expected["cursor"]))
            expect("the response to a new key", 1111, nodes.add(1, "new", 1000)["response"])

    archive = directory / "archive"
    expect("the commands of the archive", expected["commands"], commands_of(program, archive))
    output_of(program, "rehearse", archive, "--compare", directory / "responses")
    # Only the record of the stop has the cause.
    described = output_of(program, "recover", directory / "stopped/1")
    expect(f"whether {described!r} has the cause of the stop", True, "the ledger was told to panic" in described)

    restore(program, archive, "from-archive", "--until", expected["commands"][-1][0])
    restore(program, directory / "backup", "from-backup")
    recover(program, directory / "stopped/1", "from-stopped", "--until", expected["stopped_at"])
    for name in ("restored", "recovered", "from-archive", "from-backup", "from-stopped"):
        with serving(program, directory / name, ids=(1,), flags=["--cluster", name], environment=clock) as nodes:
            nodes.expect_keys(2)


def write_sqlite(program, directory):
    """A node of the SQLite example, with a row in its checkpoint and a row after it."""
    with serving(program, directory / "cluster", ids=(1,)) as nodes:
        wait_for("the node", lambda: nodes.operator.text("wait"))
        nodes.operator.text("execute", "CREATE TABLE notes (text)", "INSERT INTO notes VALUES ('first')")
        nodes.operator.text("snapshot")
        nodes.operator.text("execute", "INSERT INTO notes VALUES ('second')")
        return {"sqlite": {"cluster": nodes.status()["cluster"], "notes": ["first", "second"]}}


def read_sqlite(program, directory, expected):
    as_originals(directory)
    with serving(program, directory / "cluster", ids=(1,)) as nodes:
        expect("the name of the cluster", expected["cluster"], nodes.status()["cluster"])
        nodes.operator.text("execute", "INSERT INTO notes VALUES ('third')")
        printed = nodes.operator.text("query", "SELECT text FROM notes")
        expect(f"the notes in {printed!r}", [*expected["notes"], "third"], re.findall("first|second|third", printed))
