"""The released commands, flags, variables, exit codes and JSON of the program `quorate`, as a script of an operator uses them."""

import contextlib
import json
import os
import subprocess
import tempfile
from pathlib import Path

from common import CERTIFICATES, PATIENCE, expect, wait_for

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
    """Runs `quorate` against the released program `operated`."""

    def __init__(self, quorate, service, directory):
        self.quorate, self.service, self.ports = quorate, service, json.loads(service.stdout.readline())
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
    (directory / "secret").write_text("known to the operators of this check\n")
    with subprocess.Popen([operated, "serve", directory], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as service:
        try:
            yield Operator(quorate, service, directory)
        finally:
            service.kill()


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
