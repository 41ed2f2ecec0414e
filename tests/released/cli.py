"""The released commands, flags, variables, exit codes and JSON of the program `quorate`, as a script of an operator uses them."""

import contextlib
import json
import os
import subprocess
import tempfile
import time
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from common import CERTIFICATES, PATIENCE, Cluster, Processes, expect, wait_for

SECRET = "known to the operators of this check\n"
NONE = type(None)
MEMBER = {
    "node": str, "role": str, "address": (str, NONE), "connection": str, "matched_index": (int, NONE), "lag_entries": (int, NONE),
    "unacknowledged_bytes": (int, NONE), "needs_snapshot": bool, "page": None,
}
STATUS = {
    "state": str, "cluster": "orders", "engine": "raft", "node": str, "leader": str, "role": str, "term": int, "ready": True,
    "read_latency_seconds": float, "last_index": int, "commit_index": int, "applied_index": int, "snapshot_index": int,
    "failures_tolerated": (int, NONE), "members": [MEMBER] * 3, "problems": list, "warnings": list, "refresh_seconds": float,
}
BACKUP = {
    "file": str, "cluster": "orders", "engine": "raft", "service": str, "index": int, "log_time_ms": int, "taken_at_ms": int,
    "state_bytes": int, "checksum": str,
}
VERIFIED = {
    "clean": True, "compacted": int, "copied": False, "entries": int, "first": int, "last": int, "groups": list, "notes": list,
    "segments": int, "snapshot": (int, NONE), "store": str, "unfinished_batch": False, "watermark": (int, NONE),
}
INSPECTED = [
    {"segment": int, "file_bytes": int, "first_batch": int, "oldest_needed": int, "prev_end": int},
    {"batch": int, "bytes": int, "offset": int, "records": int},
    {"record": str, "detail": str, "index": (int, NONE)},
]
EXPORTED = {"index": int, "body": str, "round": int, "node": int, "proposed_by": int, "incarnation": int, "sequence": int, "time": int}
DONE = {"done": str}
FAILED = {"error": str, "may_have_happened": False}

MEMBER_HEALTH = {
    "responds": True, "version": str, "machine_version": int, "uptime_seconds": int, "data_bytes": int, "free_bytes": int, "zone": str,
}
HEALTH = {
    "cluster_id": str, "leader_placement": str, "checked_at_ms": int, "warning_times_ms": list, "failures_tolerated": 1,
    "members": [MEMBER_HEALTH] * 3,
}
PROBLEM = {"kind": str, "severity": str, "node": (str, NONE), "since_ms": int, "text": str, "remedies": list}
BENCH_STEP = {
    "offered_per_second": 20, "achieved_per_second": float, "p50_ms": float, "p99_ms": float, "p999_ms": float, "max_ms": float,
    "send_lag_p99_ms": float, "succeeded": int, "errors": 0, "timeouts": int, "first_error": None, "failed": bool,
}
SURVIVOR = {
    "cluster": "kv", "node": "1", "engine": "raft", "store": str, "last_index": int, "committed_index": int, "voters": ["1"],
    "is_copy": False,
}
HOST = {"host": str, "address": (str, NONE), "zone": str, "state": "up", "draining": False, "replicas": int, "leaders": int, "bytes": int}
REPLICA = {"host": str, "role": str, "joining": False, "leaving": False, "lag_entries": int, "problem": None}
GROUP = {"group": int, "health": "healthy", "leader": str, "lag_entries": int, "replicas": [REPLICA] * 3}
PARTITION = {
    **GROUP, "keys": str, "start_hex": str, "end_hex": (str, NONE), "bytes": int, "writes_per_second": float, "reads_per_second": float,
    "stuck_locks": 0, "work": None, "attention": int,
}
PARTITIONS = {
    "reporter": "1", "epoch": int, "problems": [], "planner": list, "hosts": [HOST] * 3, "map": GROUP, "partitions": [PARTITION] * 2,
}
TABLE_BACKUP = {
    "file": str, "cluster": "bank", "service": str, "taken_at_ms": int, "is_table": True, "partitions": 4, "keys": 2, "data_bytes": int,
}
LOCKS = {"locks": [], "is_truncated": False, "stale": [], "unreachable": []}


def match(where, pattern, found):
    """Compares JSON with a pattern: a value, a type, a tuple of types, or a list or an object of patterns. Objects may have more fields."""
    if isinstance(pattern, dict) and isinstance(found, dict):
        expect(f"the fields that {where} lacks", [], [field for field in pattern if field not in found])
        for field, inner in pattern.items():
            match(f"{where}.{field}", inner, found[field])
    elif isinstance(pattern, list) and isinstance(found, list):
        expect(f"the length of {where}", len(pattern), len(found))
        for index, (inner, item) in enumerate(zip(pattern, found)):
            match(f"{where}[{index}]", inner, item)
    elif isinstance(pattern, (type, tuple)):
        if not isinstance(found, pattern):
            raise RuntimeError(f"{where}\n  should be of {pattern}\n  and is {found!r}")
    else:
        expect(where, pattern, found)


class Operator:
    """Runs `quorate` against the `ports` of a service, with the secret in `directory`."""

    def __init__(self, quorate, ports, directory, service=None):
        self.quorate, self.service, self.ports = quorate, service, ports
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith("QUORATE_")}
        self.variables = {"QUORATE_ENDPOINTS": ",".join(self.ports["endpoints"]), "QUORATE_SECRET_FILE": directory / "secret"}

    def start(self, words, variables=None):
        environment = {**self.environment, **(self.variables if variables is None else variables)}
        return subprocess.Popen([self.quorate, *map(str, words)], env=environment, text=True,
                                stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def text(self, *words, code=0, variables=None):
        """The standard output, or the standard error if the exit code is to be other than 0."""
        process = self.start(words, variables)
        try:
            output, errors = process.communicate(timeout=2 * PATIENCE)
        finally:
            process.kill()
        expect(f"the exit code of quorate {' '.join(map(str, words))}, which printed {output + errors!r},", code, process.returncode)
        return errors if code else output

    def json(self, pattern, *words, **options):
        found = json.loads(self.text("--json", *words, **options))
        match(f"quorate {' '.join(map(str, words))}: $", pattern, found)
        return found


@contextlib.contextmanager
def operating(quorate, operated, directory):
    """Operates a released program that prints its ports."""
    (directory / "secret").write_text(SECRET)
    with subprocess.Popen([operated, "serve", directory], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as service:
        try:
            yield Operator(quorate, json.loads(service.stdout.readline()), directory, service)
        finally:
            service.kill()


@contextlib.contextmanager
def operating_kv(quorate, kv, directory, *flags, down=(), **options):
    """Operates members of kv, each in a zone of its own. Yields the operator and the cluster, once the initial members serve.
    `options` are those of `Cluster`, and the members of `down` are not started."""
    (directory / "secret").write_text(SECRET)
    with Processes() as processes:
        cluster = Cluster(processes, kv, directory, ["--client-admin-secret-file", directory / "secret", *flags], **options)
        for id in (id for id in cluster.client if id not in down):
            cluster.start(id, ["--zone", f"zone-{id}"])
        for id in (id for id in cluster.members if id not in cluster.joins):
            cluster.connect(id).patiently("DBSIZE")
        yield Operator(quorate, {"endpoints": [f"127.0.0.1:{cluster.sessions[id]}" for id in cluster.members]}, directory), cluster


def page(address, path, password=None):
    """The body of a response of the status page."""
    request = Request(f"http://{address}{path}", headers={"Authorization": f"Bearer {password}"} if password else {})
    with build_opener(ProxyHandler({})).open(request, timeout=PATIENCE) as response:
        return response.read().decode()


def status_and_credentials(operator, directory):
    endpoints = operator.ports["endpoints"]
    statuses = [{"endpoint": endpoint, "status": {**STATUS, "node": str(id)}} for id, endpoint in enumerate(endpoints, 1)]
    wait_for("the status of all members", lambda: operator.json(statuses, "status", "--cluster", "orders"))
    with operator.start(["watch", "--json"]) as watch:
        try:
            match("quorate watch: $", [{"endpoint": str, "status": dict}] * 3, json.loads(watch.stdout.readline()))
        finally:
            watch.kill()

    members = [{"node": str(id), "address": (str, NONE), "votes": True} for id in (1, 2, 3)]
    operator.json(members, "members", "--endpoint", endpoints[0], "-e", endpoints[1], "--secret-file", directory / "secret", variables={})
    operator.json(FAILED, "members", "-e", endpoints[0], variables={}, code=1)
    operator.json(FAILED, "members", variables={**operator.variables, "QUORATE_CLUSTER": "another"}, code=1)
    tls = {"tls-ca": CERTIFICATES / "authority.pem", "tls-cert": CERTIFICATES / "node-2.pem", "tls-key": CERTIFICATES / "node-2.key",
           "tls-server-name": "node-1.released.quorate"}
    operator.json(members, "members", "-e", operator.ports["tls"], *(f"--{flag}={value}" for flag, value in tls.items()), variables={})
    variables = {"QUORATE_" + flag.upper().replace("-", "_"): value for flag, value in tls.items()}
    operator.json(members, "members", "-e", operator.ports["tls"], variables=variables)


def changes(operator):
    address = operator.ports["peers"][3]

    def expect_node_4(*pattern):
        operator.json([{"votes": True}] * 3 + list(pattern), "members")

    operator.json(DONE, "add", 4, address, "--learner")
    expect_node_4({"node": "4", "address": address, "votes": False})
    operator.json(DONE, "promote", 4)
    operator.json(DONE, "address", 4, address)
    expect_node_4({"node": "4", "address": address, "votes": True})
    operator.json(DONE, "transfer", 2)
    operator.json([{"status": {"role": "leader"}}], "status", "-e", operator.ports["endpoints"][1])
    operator.json(DONE, "transfer")
    operator.json(DONE, "remove", 4, "--yes")
    expect_node_4()
    operator.json(DONE, "add", 4, address)
    expect_node_4({"node": "4", "votes": True})
    operator.json(DONE, "remove", 4, "--force", "-y")
    operator.json(FAILED, "promote", 9, code=1)
    operator.json(FAILED, "remove", "node-3", code=2)
    operator.json({"snapshot_index": int}, "snapshot")


def groups(operator):
    host = operator.ports["host"]
    group = {"group": 7, "role": "leader", "leader": "1", "term": int, "applied_index": int}
    operator.json([{"endpoint": host, "groups": [group]}], "groups", "-e", host)
    operator.json([{"group": 7, "node": "1", "votes": True}], "members", "-e", host, "--group", 7)
    operator.json([{"group": 7, "endpoint": host, "status": {"leader": "1"}}], "status", "-e", host, "-g", 7)
    operator.json([{"group": 7}], "members", "-e", host, variables={**operator.variables, "QUORATE_GROUP": "7"})


def restore(operator, file, described):
    """`described` is what `quorate backup` printed when it wrote the file."""
    described = {**described, "file": str(file)}
    operator.json(described, "backup", "--check", file)
    operator.json(described, "restore", file, "-e", operator.ports["restore"])
    expect("the restored counter", {"restored": 42}, json.loads(operator.service.stdout.readline()))


def logs(operator, directory):
    """The log of a stopped node."""
    operator.json(VERIFIED, "log", "verify", directory)
    operator.json(VERIFIED, "log", "verify", "--copy", directory)
    inspected = operator.text("--json", "log", "inspect", "--batches", "--records", "--group", 0, directory).splitlines()
    for pattern in INSPECTED:
        first = next(line for line in map(json.loads, inspected) if next(iter(pattern)) in line)
        match("quorate log inspect: $", pattern, first)
    exported = map(json.loads, operator.text("log", "export", "--group", 0, directory).splitlines())
    match("quorate log export: $", EXPORTED, next(entry for entry in exported if entry["kind"] == "Commands"))
    operator.json(FAILED, "log", "verify", directory / "missing", code=2)


def commands(quorate, operated):
    with tempfile.TemporaryDirectory(prefix="released-") as directory, operating(quorate, operated, Path(directory)) as operator:
        directory, file = Path(directory), Path(directory) / "backup"
        status_and_credentials(operator, directory)
        changes(operator)
        groups(operator)
        operator.json(BACKUP, "backup", file, "--local")
        operator.json(FAILED, "backup", file, code=1)
        restore(operator, file, operator.json(BACKUP, "backup", file, "--overwrite"))
        for shell in ("bash", "zsh", "fish", "elvish", "powershell"):
            expect(f"whether the completions for {shell} have a command", True, "promote" in operator.text("completions", shell))
        operator.service.stdin.close()
        expect("the exit code of the service", 0, operator.service.wait(PATIENCE))
        logs(operator, directory / "node-1")


def write_backup(quorate, operated, directory):
    with tempfile.TemporaryDirectory() as of_service, operating(quorate, operated, Path(of_service)) as operator:
        return {"backup": {**operator.json(BACKUP, "backup", directory / "backup"), "file": "backup"}}


def open_backup(quorate, operated, directory, described):
    with operating(quorate, operated, directory) as operator:
        restore(operator, directory / described["file"], described)


def write_archive(quorate, kv, directory):
    """An archive with two bases. `archive` has each position at which the key `count` got a value."""
    archive = directory / "archive"
    with tempfile.TemporaryDirectory() as of_service, operating_kv(quorate, kv, Path(of_service), "--engine", "raft") as (operator, cluster):
        def end():
            return operator.json({"ranges": [dict]}, "archive", archive, "--list")["ranges"][0]["last"]

        def applied():
            return max(each["status"]["applied_index"] for each in operator.json(list, "status"))

        counts = {}
        for keep in ("1d", "3s"):  # the second archiver takes a base at once, and is stopped before it prunes
            with operator.start(["archive", archive, "--keep", keep]) as archiver:
                next(line for line in archiver.stdout if "took a base" in line)
                for _ in range(4 if keep == "1d" else 1):
                    count = cluster.connect(1).patiently("INCR", "count")
                    wait_for("the archive", lambda: expect("its end", f"{applied() + 1}.0", end()))
                    counts[end()] = str(count)
                archiver.terminate()
            time.sleep(3)
    return {"archive": counts}


def open_archive(quorate, kv, directory, counts):
    operator = Operator(quorate, {"endpoints": []}, directory)
    operator.json({"cluster": "kv", "faults": [], "ranges": [{"last": list(counts)[-1], "bases": 2}]}, "archive", directory / "archive", "--check")
    for position in (list(counts)[1], list(counts)[-1]):
        (directory / position).mkdir()
        operator.text("restore", directory / "archive", "--until", position, "--new-cluster", "new", "--into", directory / position / "node-1", "--yes")
        with operating_kv(quorate, kv, directory / position, "--cluster", "new", ids=(1,)) as (_, cluster):
            expect(f"the count before {position}", counts[position], cluster.connect(1).patiently("GET", "count"))


def bench(operator, directory):
    def result(*names):
        series = [{"name": name, "highest_per_second": (int, float, NONE), "steps": [BENCH_STEP]} for name in names]
        return {"endpoint": str, "size_bytes": 16, "latency_bound_ms": 30_000, "complete": True, "series": series}

    flags = ["--size", 16, "--duration", "0.5s", "--latency-bound", "30s", "--connections", 2]
    operator.json(result(str, str), "bench", *flags, "--rates", 20, "--plot", directory / "plot.svg")
    expect("the start of the plot", "<svg", (directory / "plot.svg").read_text()[:4])
    operator.json(result(str), "bench", *flags, "--only", "reads", "--rate-min", 20, "--rate-max", 20)


def health_and_bench(quorate, kv):
    flags = ["--engine", "raft", "--preferred-zone", "zone-2"]
    with tempfile.TemporaryDirectory(prefix="released-") as directory, \
            operating_kv(quorate, kv, Path(directory), *flags) as (operator, cluster):
        # The machine may have problems of its own, such as little free space. So `--check` must only agree with the JSON.
        def check_agrees():
            status = operator.json([{"status": {**HEALTH, "leader": "2"}}] * 3, "status")[0]["status"]
            operator.text("status", "--check", code=3 if status["problems"] else 0)

        wait_for("the health of all members, and a leader in the preferred zone", check_agrees)
        operator.json(DONE, "wait", 3, "--timeout", "1m")
        bench(operator, Path(directory))

        def member_is_unreachable():
            status = operator.json([{"status": {"state": "degraded", "failures_tolerated": 0}}], "status", "-e", endpoint)[0]["status"]
            problems = [problem for problem in status["problems"] if problem["kind"] == "member_unreachable"]
            match("the problems: $", [{**PROBLEM, "severity": "warning", "node": "3"}], problems)
            match("a remedy: $", {"when": str, "command": (str, NONE)}, problems[0]["remedies"][0])
            match("the member: $", {"responds": False, "version": None, "data_bytes": None}, status["members"][2])

        endpoint = operator.ports["endpoints"][1]
        cluster.processes.stop(cluster.members[3])
        wait_for("the problem of a stopped member", member_is_unreachable)
        operator.text("status", "--check", code=3)
        operator.json(FAILED, "wait", 1, "--timeout", "0.5s", code=1)
        operator.json(FAILED, "wait", "--timeout", "0.5s", code=1)


def expect_saved(quorate, kv, directory, *flags):
    """The directory of node 1 starts, and has the key `saved`."""
    with operating_kv(quorate, kv, directory, *flags, ids=(1,)) as (_, cluster):
        expect(f"the key in {directory.name}", "yes", cluster.connect(1).patiently("GET", "saved"))


def save(quorate, kv, directory):
    """Writes the directory of a single member, and its backup. Returns the operator."""
    with operating_kv(quorate, kv, directory, "--engine", "raft", ids=(1,)) as (operator, cluster):
        expect("SET", "OK", cluster.connect(1).patiently("SET", "saved", "yes"))
        with open(directory / "backup", "wb") as file:
            ran = subprocess.run([quorate, "--json", "backup", "-"], stdout=file, stderr=subprocess.PIPE, timeout=PATIENCE,
                                 env={**operator.environment, **operator.variables})
        match("quorate backup -: $", {**BACKUP, "cluster": "kv"}, json.loads(ran.stderr))
        cluster.stop()
    return operator


def restore_and_recover(quorate, kv):
    def new(name, engine, id="1", members=("1",)):
        return {"new": {"cluster": name, "node": id, "initial_members": list(members), "engine": engine, "log_directory": str,
                        "state_directory": None}}

    with tempfile.TemporaryDirectory(prefix="released-") as directory:
        directory = Path(directory)
        operator, backup = save(quorate, kv, directory), directory / "backup"
        for name in ("restored", "recovered"):
            (directory / name).mkdir()
        for words in (["backup", "--check", "-"], ["restore", "-", "--new-cluster", "piped", "--into", directory / "piped"]):
            ran = subprocess.run([quorate, "--json", *words], input=backup.read_bytes(), stdout=subprocess.PIPE, env=operator.environment,
                                 timeout=PATIENCE)
            match(f"quorate {words[0]} with standard input: $", {**BACKUP, "cluster": "kv"}, json.loads(ran.stdout))

        restore = ["restore", backup, "--new-cluster", "restored", "--into"]
        operator.json(FAILED, *restore, directory / "refused", "--cluster", "another", code=1)
        operator.json(new("restored", "paxos", "2", "123"), *restore, directory / "second", "--engine", "paxos", "--id", 2,
                      "--initial-members", "1,2,3")
        operator.json(new("restored", "multi-paxos"), *restore, directory / "restored/node-1", "--engine", "multi-paxos")
        expect_saved(quorate, kv, directory / "restored", "--cluster", "restored", "--engine", "multi-paxos")

        store = operator.json(SURVIVOR, "recover", directory / "node-1")["store"]
        recover = ["recover", directory / "node-1", "--new-cluster", "recovered", "--into", directory / "recovered/node-1"]
        operator.json(FAILED, *recover, "--accept-loss-of", "0" * len(store), code=1)
        operator.json(FAILED, *recover, "--accept-loss-of", store, "--state", directory / "none", "--state-into", directory / "state", code=1)
        operator.json({**SURVIVOR, **new("recovered", "raft")}, *recover, "--accept-loss-of", store)
        expect_saved(quorate, kv, directory / "recovered", "--cluster", "recovered")


def repairs(quorate, kv):
    """The repairs of `quorate log`."""

    def repair(is_changed, *words):
        match(f"{words[0]}: $", {"changed": is_changed, "text": str}, json.loads(operator.text("log", *words, "--json")))

    def damaged_copy(name):
        copy = directory / name
        subprocess.run(["cp", "-R", "--sparse=always", directory / "node-1", copy], check=True)
        operator.text("log", "verify", copy, code=1)
        repair(True, "accept-moved", copy)
        repair(False, "accept-moved", copy)
        repair(False, "quarantine", copy)
        with open(min(copy.glob("*.wal")), "r+b") as segment:
            segment.seek(segment.read(1 << 20).index(b"saved"))
            segment.write(b"SAVED")
        operator.text("log", "verify", copy, code=1)
        return copy

    with tempfile.TemporaryDirectory(prefix="released-") as directory:
        directory = Path(directory)
        operator = save(quorate, kv, directory)
        store = operator.json(VERIFIED, "log", "verify", directory / "node-1")["store"]
        quarantined = damaged_copy("quarantined")
        repair(True, "quarantine", quarantined)
        expect("whether files are set aside", True, any(quarantined.glob("*.aside")))
        truncated = damaged_copy("truncated")
        repair(True, "truncate", truncated, "--accept-loss-of", store)
        operator.json(VERIFIED, "log", "verify", truncated)


def replace_group(quorate, directory):
    """Bootstraps group 1 of the stopped hosts 1 to 3 anew, from a copy of host 1."""
    operator = Operator(quorate, {"endpoints": []}, directory)
    with tempfile.TemporaryDirectory() as copy:
        subprocess.run(["cp", "-a", f"{directory}/1/.", copy], check=True)
        store = operator.json({}, "--group", 1, "recover", copy, variables={})["store"]
        for id in (1, 2, 3):
            operator.text("--group", 1, "recover", copy, "--replace-in-host", directory / str(id), "--initial-members", "1,2,3",
                          "--accept-loss-of", store, "--yes", variables={})


def partition_table(operator):
    def groups(*flags):
        return [each["group"] for each in operator.json({}, "partitions", *flags)["partitions"]]

    table = wait_for("healthy partitions", lambda: operator.json(PARTITIONS, "partitions", "--check", "--all", "--sort", "key"))
    lower, upper = (each["group"] for each in table["partitions"])
    expect("the selected partitions", [[upper], [lower], [], [lower, upper], [lower, upper]], [
        groups("--key", "zoe"), groups("--hex", "--key", "61"), groups("--problems"),
        sorted(groups("--host", 2, "--sort", "size")), sorted(groups("--sort", "load"))])
    address = operator.ports["page"]
    wait_for("/partitions.json", lambda: match("/partitions.json: $", PARTITIONS, json.loads(page(address, "/partitions.json"))))
    match("/status.json: $", {"has_partitions": True}, json.loads(page(address, "/status.json")))
    expect("whether /metrics has the partitions", True, 'quorate_partitions{' in page(address, "/metrics"))
    return lower


def partition_changes(operator, group):
    operator.json(DONE, "partitions", "split", "\\x67")
    operator.json(DONE, "partitions", "split", "--hex", "74")
    operator.json(DONE, "partitions", "wait", "--timeout", "1m")
    operator.json({"partitions": [{"start_hex": start} for start in ("", "67", "6d", "74")]}, "partitions", "--sort", "key")
    operator.json(DONE, "partitions", "add-host", 4, "host-4:7000")
    operator.json(DONE, "partitions", "move", group, 3, 4)
    wait_for("a transfer", lambda: operator.json(DONE, "partitions", "transfer", group, 4))
    operator.json({"partitions": [{"group": group}]}, "partitions", "--host", 4)
    operator.json(DONE, "partitions", "drain", 4)
    moves = [{"group": group, "from": "4", "to": "3"}]
    operator.json({"moves": moves, "has_run": False}, "partitions", "plan")
    operator.json({"moves": moves, "has_run": True}, "partitions", "plan", "--run")
    operator.json(DONE, "partitions", "remove-host", 4, "--yes")
    operator.json(DONE, "wait", 2, "--timeout", "1m")


def partition_backup(operator, file):
    operator.json(TABLE_BACKUP, "partitions", "backup", file)
    operator.json(FAILED, "partitions", "backup", file, code=1)
    described = operator.json(TABLE_BACKUP, "partitions", "backup", file, "--overwrite")
    operator.json(described, "partitions", "backup", file, "--check")
    operator.json(FAILED, "partitions", "restore", file, code=1)
    operator.json(described, "partitions", "restore", file, "-e", operator.ports["empty"])
    operator.json(FAILED, "partitions", "restore", file, "--abort", "--yes", "-e", operator.ports["empty"], code=1)


def partition_recovery(operator):
    operator.json(LOCKS, "partitions", "locks")
    operator.json(LOCKS, "partitions", "locks", "--resolve")
    for id in ("2\n", "3\n"):
        operator.service.stdin.write(id)
        operator.service.stdin.flush()
        expect("the stopped host", id, operator.service.stdout.readline())
    operator.text("partitions", "--check", code=3)
    partition = {"keys": str, "group": int, "source": {"host": "1", "last_index": int, "committed_index": int}}
    plan = {"lost": ["2", "3"], "map": {"epoch": int}, "partitions": [partition] * 4, "is_unfinished": False, "locks": {"locks": []}}
    operator.json(FAILED, "partitions", "recover", "--lost", "2,3", code=1)
    printed = operator.text("--json", "partitions", "recover", "--lost", "2,3", "--yes").splitlines()
    match("quorate partitions recover: $", [plan, DONE], list(map(json.loads, printed)))
    operator.json(DONE, "partitions", "replace-host", 2, 5, "host-5:7000", "--yes")
    operator.json({"hosts": [{"host": id} for id in "135"]}, "partitions")


def partitions(quorate, remote_table):
    with tempfile.TemporaryDirectory(prefix="released-") as directory, operating(quorate, remote_table, Path(directory)) as operator:
        partition_changes(operator, partition_table(operator))
        partition_backup(operator, Path(directory) / "backup")
        partition_recovery(operator)
        operator.service.stdin.close()
        expect("the exit code of the service, which checks its data", 0, operator.service.wait(PATIENCE))
