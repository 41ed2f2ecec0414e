"""A rolling upgrade of kv under load: members of a release and of this checkout in one cluster."""

import re
import signal
import subprocess
import tempfile
import threading
import time

from common import PATIENCE, Cluster, Processes, Redis, expect, wait_for

# The members that run this checkout from their first start on.
BOOTSTRAPS = {"released": (), "mixed": (1,)}
MEMBERS = (1, 2, 3)
PAUSE = 0.02  # seconds between 2 writes of a writer


class Writer(threading.Thread):
    """Writes until it is stopped. A subclass implements `write`, and `check`, which compares a member's state with the responses."""

    def __init__(self, key):
        super().__init__(daemon=True)
        self.key, self.acknowledged, self.error, self.stopped = key, 0, None, threading.Event()

    def run(self):
        try:
            while not self.stopped.wait(PAUSE):
                self.write()
        except Exception as error:
            self.error = error

    def raise_error(self):
        if self.error:
            raise RuntimeError(f"the writer of {self.key} has failed: {self.error!r}")


class Appender(Writer):
    """A Redis client of one member. It appends 1, 2, 3, ... to its key, and never repeats a number."""

    def __init__(self, key, port):
        super().__init__(key)
        self.port, self.connection, self.outcomes = port, None, []

    def write(self):
        try:
            self.connection = self.connection or Redis(self.port, 0)
        except OSError:
            return  # the member restarts
        try:
            reply = self.connection.ask("APPEND", self.key, f"{len(self.outcomes) + 1} ")
        except OSError:
            reply, self.connection = None, None
        if isinstance(reply, int):
            self.outcomes.append("acknowledged")
            self.acknowledged += 1
        else:
            self.outcomes.append("refused" if str(reply).startswith("CLUSTERDOWN") else "unknown")

    def check(self, id, value):
        stored = [int(word) for word in value.split()]
        outcomes = dict(enumerate(self.outcomes, 1))
        acknowledged = [number for number, outcome in outcomes.items() if outcome == "acknowledged"]
        certain = [number for number in stored if outcomes.get(number) != "unknown"]
        expect(f"the writes of {self.key} that node {id} has lost", [], sorted(set(acknowledged) - set(stored)))
        expect(f"the writes of {self.key} that node {id} has doubled", 0, len(stored) - len(set(stored)))
        expect(f"the writes of {self.key} with a known outcome on node {id}", acknowledged, certain)


class Counter(Writer):
    """A `kv client`, which keeps one session through the upgrade. Each of its increments takes effect exactly once."""

    def __init__(self, key, kv, cluster, *flags):
        super().__init__(key)
        words = [kv, "client", "--servers", cluster.servers(), "--deadline", str(PATIENCE), *flags]
        self.process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, bufsize=1)

    def run(self):
        with self.process:
            super().run()

    def write(self):
        self.process.stdin.write(f"INCR {self.key}\n")
        expect(f"INCR {self.key}", f"{self.acknowledged + 1}\n", self.process.stdout.readline())
        self.acknowledged += 1

    def check(self, id, value):
        expect(f"{self.key} on node {id}", str(self.acknowledged), value)


class Load:
    """Writers that run until this block ends. A writer has made progress after `step` more acknowledged writes."""

    def __init__(self, writers, step=5):
        self.writers, self.step = writers, step

    def __enter__(self):
        for writer in self.writers:
            writer.start()
        return self

    def __exit__(self, failure, *_):
        for writer in self.writers:
            writer.stopped.set()
            if failure and isinstance(writer, Counter):
                writer.process.kill()
        if not failure:
            for writer in self.writers:
                writer.join()
                writer.raise_error()

    def wait_for_progress(self, when, without=None):
        """Waits until each writer, except that of the key `without`, has made progress."""
        goals = [(writer, writer.acknowledged + self.step) for writer in self.writers if writer.key != without]
        end = time.monotonic() + PATIENCE
        for writer, goal in goals:
            while writer.acknowledged < goal:
                writer.raise_error()
                if time.monotonic() > end:
                    raise RuntimeError(f"no write of {writer.key} is acknowledged {when}")
                time.sleep(PAUSE)


def expect_one_cluster_id(cluster):
    """Waits until `ADMIN STATUS` shows the same cluster ID on all running members."""

    def compare():
        found = {id: re.search(r"cluster ID ([0-9a-f]{32})\b", cluster.admin(id, "status")) for id in cluster.members}
        ids = {id: match and match[1] for id, match in found.items()}
        if None in ids.values() or len(set(ids.values())) != 1:
            raise RuntimeError(f"the members show {ids}")

    wait_for("one cluster ID", compare)


def upgrade_members(cluster, load, old_kv, is_upgraded, has_leader):
    """Upgrades one member at a time. Before the last upgrade, member 1 is rolled back and upgraded again."""

    def restart(id, kv, how=signal.SIGTERM):
        ended = cluster.processes.stop(cluster.members[id], how)
        expect(f"the exit code of node {id}", 0 if how == signal.SIGTERM else -how, ended)
        load.wait_for_progress(f"while node {id} is down", without=f"appended-{id}")
        cluster.start(id, kv=kv)
        cluster.connect(id)
        load.wait_for_progress(f"after the restart of node {id}")

    def lead(id):
        if has_leader:
            cluster.admin(id, "transfer", id)
            load.wait_for_progress(f"while node {id} leads")

    for id in (1, 2):
        if id not in is_upgraded:
            restart(id, cluster.kv)
        # Each version leads the other. Each member that restarts has a snapshot of the other version.
        lead(id)
        for member in MEMBERS:
            cluster.admin(member, "snapshot")
        lead(3)
    restart(1, old_kv, signal.SIGKILL)
    restart(1, cluster.kv)
    restart(3, cluster.kv)


def remove_first_member(cluster):
    """Removes and stops member 1, and then kills member 2. The cluster serves only if member 4 votes and member 1 no longer counts."""
    cluster.admin(2, "remove", 1)
    cluster.processes.stop(cluster.members.pop(1))
    cluster.processes.stop(cluster.members.pop(2), signal.SIGKILL)
    wait_for("a write of the new voters", lambda: expect("SET", "OK", cluster.connect(4).ask("SET", "later", "1")))


def rolling(old_kv, new_kv, engine, bootstrap):
    """No acknowledged write is lost or doubled. A member that is added afterwards has them all, and replaces an upgraded member."""
    has_leader = engine != "paxos"
    with tempfile.TemporaryDirectory(prefix="released-") as directory, Processes() as processes:
        cluster = Cluster(processes, new_kv, directory, ["--engine", engine], ids=(*MEMBERS, 4), joins=(4,))
        for id in MEMBERS:
            cluster.start(id, kv=new_kv if id in BOOTSTRAPS[bootstrap] else old_kv)
        for id in MEMBERS:
            cluster.connect(id).patiently("DBSIZE")
        writers = [Appender(f"appended-{id}", cluster.client[id]) for id in MEMBERS]
        writers += [Counter("counted-by-old", old_kv, cluster), Counter("counted-by-new", new_kv, cluster)]
        with Load(writers) as load:
            load.wait_for_progress("after the bootstrap")
            upgrade_members(cluster, load, old_kv, BOOTSTRAPS[bootstrap], has_leader)
            cluster.start(4)
            cluster.admin(1, "add", 4, cluster.peer[4])
            cluster.admin(1, "promote", 4)
            expect_one_cluster_id(cluster)
            load.wait_for_progress("after a member was added")
        for id in cluster.members:
            connection = cluster.connect(id)
            for writer in writers:
                writer.check(id, connection.patiently("GET", writer.key))
        remove_first_member(cluster)
