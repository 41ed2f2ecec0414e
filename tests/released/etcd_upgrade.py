"""A rolling upgrade of quorate-etcd under load, with members that join and leave while both versions run."""

import shutil
import signal
import tempfile
from pathlib import Path

from common import PATIENCE, Processes, expect, free_ports, wait_for
from etcd import ALL_KEYS, ENVIRONMENT, fill, log_in
from etcd_client import call
from upgrade import Writer

# The members that run this checkout from their first start on.
BOOTSTRAPS = {"released": (), "mixed": (1,)}
MEMBERS = (1, 2, 3)


class Putter(Writer):
    """A client of one member. It puts a new key each time, and remembers the revisions of the acknowledged puts."""

    def __init__(self, key, port):
        super().__init__(key)
        self.port, self.attempts, self.revisions = port, 0, {}

    def write(self):
        self.attempts += 1
        key = f"{self.key}/{self.attempts}"
        try:
            self.revisions[key] = call(self.port, "KV/Put", {1: key}).messages(1)[0].number(3)
            self.acknowledged += 1
        except (OSError, RuntimeError):
            pass  # the member restarts, or has no leader


class Cluster:
    """Up to 4 members, each of either version."""

    def __init__(self, processes, directory, engine):
        self.processes, self.directory, self.engine, self.running = processes, directory, engine, {}
        self.client, self.peer = (dict(enumerate(free_ports(4), 1)) for _ in range(2))

    def url(self, id):
        return f"http://127.0.0.1:{self.peer[id]}"

    def start(self, id, program, *flags):
        listed = ",".join(f"n{each}={self.url(each)}" for each in sorted({*MEMBERS, id}))
        self.running[id] = self.processes.start(
            program, "--name", f"n{id}", "--data-dir", self.directory / f"n{id}", "--engine", self.engine, "--bcrypt-cost", 4,
            "--listen-client-urls", f"http://127.0.0.1:{self.client[id]}", "--listen-peer-urls", self.url(id), "--initial-cluster", listed,
            "--initial-cluster-state", "new" if id in MEMBERS else "existing", *flags, env=ENVIRONMENT)

    def call(self, id, method, request):
        """Repeats a call until it succeeds."""
        try:
            return wait_for(f"{method} at member {id}", lambda: call(self.client[id], method, request))
        except RuntimeError as error:
            raise RuntimeError(f"{error}\n{self.processes.words_of(self.running[id])}") from error

    def identity(self, id):
        header = self.call(id, "KV/Range", {1: "none"}).messages(1)[0]
        return header.number(1), header.number(2)

    def restart(self, id, program, how=signal.SIGTERM):
        before = self.identity(id)
        self.processes.stop(self.running[id], how)
        self.start(id, program)
        expect(f"the IDs at member {id} after its restart", before, self.identity(id))

    def add(self, at, id, program):
        """Adds and starts a member, and waits until it votes. Returns its ID."""
        added = self.call(at, "Cluster/MemberAdd", {1: self.url(id)}).messages(2)[0].number(1)
        self.start(id, program)
        expect(f"the IDs at member {id}", (self.identity(at)[0], added), self.identity(id))
        wait_for(f"the promotion of member {id}", lambda: expect(
            "the learners", 0, sum(member.number(5) for member in self.call(at, "Cluster/MemberList", {1: 1}).messages(2))))
        return added

    def remove(self, at, id):
        self.call(at, "Cluster/MemberRemove", {1: self.identity(id)[1]})
        member = self.running.pop(id)
        expect(f"the exit code of the removed member {id}", 0, member.wait(PATIENCE))
        shutil.rmtree(self.directory / f"n{id}")


def rolling(old, new, engine, bootstrap):
    with tempfile.TemporaryDirectory(prefix="released-") as directory, Processes() as processes:
        cluster, token = Cluster(processes, Path(directory), engine), "--initial-cluster-token=upgraded"
        for id in MEMBERS:
            cluster.start(id, new if id in BOOTSTRAPS[bootstrap] else old, token)
        cluster_id = cluster.identity(2)[0]
        expect("the cluster IDs", [cluster_id] * 3, [cluster.identity(id)[0] for id in MEMBERS])
        fill(cluster.client[2], "before", None)
        writers = [Putter(f"writer-{id}", cluster.client[id]) for id in MEMBERS]
        for writer in writers:
            writer.start()
        try:
            upgrade(cluster, old, new, writers)
        finally:
            for writer in writers:
                writer.stopped.set()
                writer.join()
        for id in cluster.running:
            expect(f"the cluster ID at member {id}", cluster_id, cluster.identity(id)[0])
            check_data(cluster, id, writers)
        for method, request in [("UserAdd", {1: "root", 2: "password of root"}), ("UserGrantRole", {1: "root", 2: "root"}), ("AuthEnable", {})]:
            cluster.call(1, f"Auth/{method}", request)
        call(cluster.client[3], "KV/Put", {1: "before/later"}, log_in(cluster.client[2], "before"))


def upgrade(cluster, old, new, writers):
    def writes_continue():
        for writer, before in [(writer, writer.acknowledged) for writer in writers]:
            wait_for(f"a write of {writer.key}", lambda: expect("progress", True, writer.acknowledged > before))

    cluster.add(2, 4, new)
    cluster.remove(2, 4)
    for id, program, how in [(1, new, signal.SIGTERM), (2, new, signal.SIGKILL), (2, old, signal.SIGKILL), (2, new, signal.SIGTERM)]:
        writes_continue()
        cluster.restart(id, program, how)
    first_id = cluster.add(1, 4, old)
    cluster.remove(1, 4)
    cluster.restart(3, new)
    writes_continue()
    expect("whether a replaced member has its old ID", False, cluster.add(3, 4, new) == first_id)
    writes_continue()


def check_data(cluster, id, writers):
    stored = {pair.text(1): pair for pair in cluster.call(id, "KV/Range", ALL_KEYS).messages(2)}
    expect(f"a value at member {id}", "200", stored["before/limit"].text(5))
    expect(f"whether a key has its lease at member {id}", True, stored["before/leased"].number(6) > 0)
    for writer in writers:
        writer.raise_error()
        lost = [key for key, revision in writer.revisions.items() if key not in stored or stored[key].number(3) != revision]
        expect(f"the writes of {writer.key} that member {id} has lost", [], lost)
