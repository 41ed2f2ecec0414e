"""Runs 3 members of quorate-etcd or etcd, and the programs that use them."""

import http.client
import itertools
import json
import os
import random
import signal
import socket
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

from clients import PATIENCE, until

SKIPPED = 77  # the exit status if a program is missing


@contextmanager
def phase(what):
    """Says how long it took. `what` may grow until then."""
    what, began = [what], time.monotonic()
    yield what
    print(f"{time.monotonic() - began:6.1f} s  {''.join(what)}", flush=True)


def free_ports(count):
    """Below those that connections get: the port of a member must stay free while the member is away."""
    ports = set()
    while len(ports) < count:
        port = random.randrange(20000, 32000)
        with socket.socket() as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
            ports.add(port)
    return list(ports)


class Processes:
    """Programs that end with this block, each with a log of its own."""

    def __init__(self, folder):
        self.folder, self.running = folder, {}

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for name in list(self.running):
            self.kill(name)

    def start(self, name, *words, **options):
        with open(self.folder / f"{name}.log", "ab") as log:
            self.running[name] = subprocess.Popen([str(word) for word in words], stdout=log, stderr=log, cwd=self.folder, **options)

    def kill(self, name):
        process = self.running.pop(name)
        process.kill()
        process.wait()

    def ended(self):
        return [name for name, process in self.running.items() if process.poll() is not None]

    def show_logs(self):
        for log in sorted(self.folder.glob("*.log")):
            print(f"== {log.name}", *(line[:300] for line in log.read_text(errors="replace").splitlines()[-8:]), sep="\n")


class Members:
    """Three members of quorate-etcd, or of etcd, which takes the same flags."""

    def __init__(self, processes, program, engine):
        self.processes, self.program = processes, program
        self.engine = [] if engine == "etcd" else [f"--engine={engine}"]
        ports = free_ports(6)
        self.clients = {f"n{id}": ports.pop() for id in (1, 2, 3)}
        self.peers = {name: f"http://127.0.0.1:{ports.pop()}" for name in self.clients}
        self.kills = self.pauses = 0
        for name in self.clients:
            self.start(name)
        for name in self.clients:
            self.wait(name)

    def start(self, name):
        client, peer = f"http://127.0.0.1:{self.clients[name]}", self.peers[name]
        self.processes.start(
            name, self.program, *self.engine, "--name", name, "--data-dir", f"{name}.data",
            "--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer,
            "--initial-advertise-peer-urls", peer, "--initial-cluster", ",".join(f"{id}={url}" for id, url in self.peers.items()))

    def wait(self, name):
        """Until the member answers reads, so has the state of a majority."""
        def healthy():
            connection = http.client.HTTPConnection("127.0.0.1", self.clients[name], timeout=10)
            try:
                connection.request("GET", "/health")
                return connection.getresponse().status == 200
            except (OSError, http.client.HTTPException):
                return False
            finally:
                connection.close()
        until(f"{name} serves", healthy)

    def disturb(self, seconds):
        """Kills or pauses one after the other, and the next when all are back."""
        end = time.monotonic() + seconds
        for turn in itertools.count():
            name = f"n{turn % 3 + 1}"
            if turn % 2 == 0:
                self.processes.kill(name)
                time.sleep(random.uniform(0, 3))
                self.start(name)
                self.kills += 1
            else:
                self.processes.running[name].send_signal(signal.SIGSTOP)
                time.sleep(random.uniform(1, 5))
                self.processes.running[name].send_signal(signal.SIGCONT)
                self.pauses += 1
            self.wait(name)
            if time.monotonic() + 10 > end:
                return time.sleep(max(0, end - time.monotonic()))
            time.sleep(random.uniform(0, 4))

    def digests(self):
        """What each member says of its content: alike once all have applied everything."""
        endpoints = ",".join(f"127.0.0.1:{port}" for port in self.clients.values())
        said = subprocess.run(["etcdctl", "--endpoints", endpoints, "endpoint", "hashkv", "-w", "json"], stdout=subprocess.PIPE,
                              env={**os.environ, "ETCDCTL_API": "3"}, timeout=PATIENCE)
        return [member["HashKV"]["hash"] for member in json.loads(said.stdout or b"[]")]


def build():
    manifest = Path(__file__).resolve().parent.parent / "Cargo.toml"
    words = ["cargo", "build", "--locked", "-q", "--message-format=json", "--manifest-path", manifest]
    said = subprocess.run(words, stdout=subprocess.PIPE, check=True).stdout
    return next(filter(None, (json.loads(line).get("executable") for line in said.splitlines())))
