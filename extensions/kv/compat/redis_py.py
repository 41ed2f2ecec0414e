"""The ordinary work of redis-py: `redis_py.py PROTOCOL PORT PASSWORD`. `run` starts it."""

import sys
import time

import redis

PROTOCOL, PORT, PASSWORD = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
KEYS = [f"key:{number}".encode() for number in range(5000)]
# A pipeline of these is more than sockets hold, in both directions: a server that stops reading while its answers wait never ends.
LONG = b"x" * 2000


def connect(**credentials):
    return redis.Redis("127.0.0.1", PORT, protocol=PROTOCOL, client_name="compat", socket_timeout=120, **credentials)


def same(found, expected):
    assert found == expected, f"{found!r:.200} instead of {expected!r:.200}"


def refused(error, call):
    try:
        found = call()
    except error as refusal:
        return str(refusal)
    raise AssertionError(f"{found!r} instead of {error.__name__}")


def passwords(client):
    for wrong in ({}, {"password": "wrong"}):
        refused(redis.AuthenticationError, lambda: connect(retry=None, **wrong).get("a"))
    assert connect(username="default", password=PASSWORD).ping()
    assert client.client_getname() in ("compat", b"compat")


def values(client):
    assert client.flushall()
    assert client.set("a", b"\x00\xff\r\n") and client.mset({"b": 1, "c": 2})
    same(client.mget("a", "none", "b"), [b"\x00\xff\r\n", None, b"1"])
    same([client.set("b", 5, nx=True), client.incrbyfloat("c", 0.5), client.unlink("a", "none")], [None, 2.5, 1])
    assert "not an integer" in refused(redis.ResponseError, lambda: client.incr("c"))


def pipeline(client):
    commands = client.pipeline(transaction=False)
    for add in (lambda _: commands.echo(LONG), lambda key: commands.set(key, key), commands.get, lambda _: commands.incr("count")):
        for key in KEYS:
            add(key)
    same(commands.execute(), [LONG] * len(KEYS) + [True] * len(KEYS) + KEYS + list(range(1, len(KEYS) + 1)))


def scan(client):
    same(sorted(set(client.scan_iter(match="key:*", count=100))), sorted(KEYS))


def transactions(client):
    with client.pipeline() as transaction:
        transaction.watch("b")
        value = int(transaction.get("b"))
        transaction.multi()
        same(transaction.set("b", value + 1).incr("b").get("b").execute(), [True, 3, b"3"])
        transaction.watch("b")
        connect(password=PASSWORD).set("b", "another's")
        transaction.multi()
        refused(redis.WatchError, transaction.set("b", "mine").execute)
    same(client.get("b"), b"another's")


def expiry(client):
    assert client.set("long", 1, ex=3600) and 0 < client.ttl("long") <= 3600
    same([client.expire("long", 10, nx=True), client.persist("long"), client.ttl("long")], [False, True, -1])
    assert client.set("short", 1, px=50)
    while client.get("short") is not None:
        time.sleep(0.02)
    same(client.ttl("short"), -2)


def description(client):
    commands = client.command()
    same([commands["get"][field] for field in ("arity", "first_key_pos", "last_key_pos")], [2, 1, 1])
    same(client.command_count(), len(commands))
    info = client.info()
    assert info["role"] == "master" and int(info["redis_version"].split(".")[0]) >= 7, info


for step in (passwords, values, pipeline, scan, transactions, expiry, description):
    with connect(password=PASSWORD) as client:
        step(client)
