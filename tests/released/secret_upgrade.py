"""Secrets during an upgrade of kv. The last release authenticates with them, and this checkout also encrypts."""

import contextlib
import subprocess
import tempfile
from pathlib import Path

from common import PATIENCE, Cluster, Processes, expect, wait_for
from upgrade import MEMBERS, Appender, Counter, Load, upgrade_members

REFUSAL = "whose secret encrypts nothing"


@contextlib.contextmanager
def cluster_with_files(new_kv, **options):
    """Yields an unstarted cluster, and the files with the secrets of its members and of its clients."""
    with tempfile.TemporaryDirectory(prefix="released-") as directory, Processes() as processes:
        files = [Path(directory, name) for name in ("member.secret", "client.secret")]
        for file in files:
            file.touch(0o600)
            file.write_text(f"the content of {file.name}")
        yield Cluster(processes, new_kv, directory, ["--engine", "raft"], **options), *files


def start_all(cluster, kv):
    for id in MEMBERS:
        cluster.start(id, kv=kv)
    for id in MEMBERS:
        cluster.connect(id).patiently("DBSIZE")


def restart_all(cluster, load=None):
    """Restarts one member at a time on this checkout, with the cluster's current flags."""
    for id in MEMBERS:
        cluster.processes.stop(cluster.members[id])
        cluster.start(id)
        cluster.connect(id).patiently("DBSIZE")
        if load:
            load.wait_for_progress(f"after the restart of node {id}")


def printed_by(*words):
    done = subprocess.run(list(map(str, words)), capture_output=True, text=True, timeout=2 * PATIENCE)
    return done.stdout + done.stderr


def expect_text(what, text, printed):
    if text not in printed:
        raise RuntimeError(f"{what} lacks {text!r}: {printed}")


def expect_only_new_client(cluster, old_kv, secret):
    words = ["client", "--servers", cluster.servers(), "--secret-file", secret, "--deadline", PATIENCE, "SET", "key", "1"]
    expect_text("the output of the new client", "OK", printed_by(cluster.kv, *words))
    expect_text("the output of the old client", REFUSAL, printed_by(old_kv, *words))


def expect_all_writes(cluster, writers):
    for id in MEMBERS:
        connection = cluster.connect(id)
        for writer in writers:
            writer.check(id, connection.patiently("GET", writer.key))


def rolling(old_kv, new_kv, quorate):
    """Old members are accepted until all are upgraded, and old clients until the operator ends that."""
    with cluster_with_files(new_kv) as (cluster, members, clients):
        cluster.more += ["--secret-file", members, "--client-secret-file", clients]
        start_all(cluster, old_kv)
        writers = [Counter(f"counted-by-{age}", kv, cluster, "--secret-file", clients) for age, kv in (("old", old_kv), ("new", new_kv))]
        with Load(writers) as load:
            load.wait_for_progress("after the bootstrap")
            upgrade_members(cluster, load, old_kv, is_upgraded=(), has_leader=True)
            status = [quorate, "status", "--json", "-e", f"127.0.0.1:{cluster.sessions[1]}", "--secret-file", clients]
            wait_for("the problem of the old client", lambda: expect_text("the status", '"old_client"', printed_by(*status)))
        expect_all_writes(cluster, writers)

        def roll_back():
            cluster.processes.stop(cluster.members[1])
            cluster.start(1, kv=old_kv)
            try:
                cluster.connect(1)
                expect_text("the status of the old member", REFUSAL, printed_by(*status) + cluster.admin(1, "status"))
            finally:
                cluster.processes.stop(cluster.members[1])
                cluster.start(1)
                cluster.connect(1).patiently("DBSIZE")

        wait_for("the refusal of an old member", roll_back)
        cluster.more.append("--refuse-old-clients")
        restart_all(cluster)
        expect_only_new_client(cluster, old_kv, clients)


def new_cluster(old_kv, new_kv):
    """A new cluster refuses old clients, also after a restart from its log and from a snapshot."""
    with cluster_with_files(new_kv) as (cluster, members, clients):
        cluster.more += ["--secret-file", members, "--client-secret-file", clients]
        start_all(cluster, new_kv)
        for _ in range(3):
            expect_only_new_client(cluster, old_kv, clients)
            restart_all(cluster)
            for id in MEMBERS:
                cluster.admin(id, "snapshot")


def join_old_cluster(old_kv, new_kv):
    """An empty node joins a cluster whose members all run the last release, and still reaches them after a restart."""
    with cluster_with_files(new_kv, ids=(*MEMBERS, 4), joins=(4,)) as (cluster, members, _):
        cluster.more += ["--secret-file", members]
        start_all(cluster, old_kv)
        cluster.start(4)
        cluster.admin(1, "add", 4, cluster.peer[4])
        expect("a write on the new node", 1, cluster.connect(4).patiently("INCR", "key"))
        cluster.processes.stop(cluster.members[4])
        cluster.start(4)
        expect("a write after its restart", 2, cluster.connect(4).patiently("INCR", "key"))


def first_secret(old_kv, new_kv):
    """An open cluster gains its first secret during the upgrade, and loses no write."""
    with cluster_with_files(new_kv) as (cluster, members, _):
        start_all(cluster, old_kv)
        writers = [Appender(f"appended-{id}", cluster.client[id]) for id in MEMBERS]
        with Load(writers) as load:
            cluster.more += ["--secret-file", members, "--secret-optional"]
            restart_all(cluster, load)
            cluster.more.remove("--secret-optional")
            restart_all(cluster, load)
        expect_all_writes(cluster, writers)
