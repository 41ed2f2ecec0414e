"""A rolling upgrade of a partitioned table under load: hosts of a release and of this checkout in one cluster."""

import contextlib
import signal
import socket
import tempfile
import time

from common import PATIENCE, Processes, expect, free_ports, wait_for
from upgrade import Load, Writer

# The hosts that run this checkout from their first start on.
BOOTSTRAPS = {"released": (), "mixed": (1,)}
HOSTS = (1, 2, 3)
# Every transaction writes all these keys, so the hosts contend for them. Each split moves one of the keys to a new group.
KEYS = ("a", "e", "i", "p", "t", "x")


def ask(port, *words):
    with socket.create_connection(("127.0.0.1", port), timeout=PATIENCE) as connection:
        connection.sendall(" ".join(map(str, words)).encode() + b"\n")
        response = connection.makefile().readline()
    if not response.endswith("\n") or response.startswith("error"):
        raise RuntimeError(f"{words[0]} has failed: {response}")
    return response.strip()


class Appender(Writer):
    """The client of one host. It appends numbers that no other client uses."""

    def __init__(self, id, port):
        super().__init__(f"appended-{id}")
        self.port, self.number, self.outcomes = port, id * 1_000_000, {}

    def write(self):
        self.number += 1
        began = time.monotonic()
        try:
            self.outcomes[self.number] = ask(self.port, "append", self.number, *KEYS)
        except ConnectionRefusedError:
            self.outcomes[self.number] = "refused"
        except (OSError, RuntimeError):
            self.outcomes[self.number] = "unknown"
        if self.outcomes[self.number] == "acknowledged":
            self.acknowledged += 1
            # The pause leaves processor time to the other checks.
            self.stopped.wait(min(1, 3 * (time.monotonic() - began)))

    def check(self, id, stored):
        acknowledged = [number for number, outcome in self.outcomes.items() if outcome == "acknowledged"]
        certain = [number for number in stored if self.outcomes.get(number, "unknown") != "unknown"]
        expect(f"the writes of {self.key} with a known outcome on host {id}", acknowledged, certain)


def check_lists(id, port, writers):
    lists = wait_for(f"a read on host {id}", lambda: ask(port, "read", *KEYS)).split(";")
    expect(f"the number of different lists on host {id}", 1, len(set(lists)))
    stored = [int(word) for word in lists[0].split()]
    expect(f"the doubled writes on host {id}", 0, len(stored) - len(set(stored)))
    for writer in writers:
        writer.check(id, stored)


@contextlib.contextmanager
def explained(hosts, writers):
    """Adds to a failure the state and the output of each host, and the last outcomes of its writer."""
    try:
        yield
    except RuntimeError as error:
        lines = [str(error)]
        for id, writer in zip(HOSTS, writers):
            state = "runs" if hosts[id].poll() is None else f"has ended with {hosts[id].returncode}"
            lines += [f"host {id} {state}; last outcomes: {list(writer.outcomes.values())[-10:]}", Processes.words_of(hosts[id])]
        raise RuntimeError("\n".join(filter(None, lines))) from error


def rolling(old, new, engine, bootstrap):
    """Upgrades the hosts one at a time. Both versions request splits, and a host is rolled back before the last host is upgraded."""
    with tempfile.TemporaryDirectory(prefix="released-") as directory, Processes() as processes:
        ports, hosts = free_ports(3 * len(HOSTS)), {}
        client = dict(zip(HOSTS, ports))

        def start(id, program):
            hosts[id] = processes.start(program, engine, id, f"{directory}/{id}", client[id], *ports[len(HOSTS):])

        def restart(id, program):
            processes.stop(hosts[id], signal.SIGKILL)
            load.wait_for_progress(f"while host {id} is down", without=f"appended-{id}")
            start(id, program)
            load.wait_for_progress(f"after the restart of host {id}")

        def split(id, key):
            wait_for(f"the split at {key}", lambda: ask(client[id], "split", key))
            load.wait_for_progress(f"after the split at {key}")

        for id in HOSTS:
            start(id, new if id in BOOTSTRAPS[bootstrap] else old)
        writers = [Appender(id, client[id]) for id in HOSTS]
        # A host alternates between its own table and its remote table, so two writes reach both.
        with explained(hosts, writers), Load(writers, 2) as load:
            load.wait_for_progress("after the bootstrap")
            restart(1, new)
            split(1, "i")
            restart(2, new)
            split(3, "x")
            for id in HOSTS:
                wait_for(f"a healthy cluster, as host {id} sees it", lambda: expect("the report", "3 3 3", ask(client[id], "report")))
            restart(1, old)
            restart(1, new)
            restart(3, new)
            split(2, "e")
            restart(2, new)
        for id in HOSTS:
            check_lists(id, client[id], writers)
