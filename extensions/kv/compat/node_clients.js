// The ordinary work of node-redis and ioredis: `node node_clients.js LIBRARY PROTOCOL PORT PASSWORD`. `run` starts it.
"use strict";

const { deepStrictEqual: same, match, ok, rejects } = require("node:assert");
const { setTimeout: sleep } = require("node:timers/promises");

const [LIBRARY, PROTOCOL, PORT, PASSWORD] = process.argv.slice(2);
const [host, port, protocol] = ["127.0.0.1", Number(PORT), Number(PROTOCOL)];
const KEYS = Array.from({ length: 5000 }, (_, number) => `key:${number}`);
// A pipeline of these is more than sockets hold, in both directions.
const LONG = "x".repeat(2000);

// What the libraries spell differently. `exec` returns null if a watched key has changed.
function nodeRedis({ createClient, WatchError }, options) {
  return {
    connect(credentials) {
      const client = createClient({ socket: { host, port, reconnectStrategy: false }, name: "compat", ...options, ...credentials });
      // The call that fails has the same error.
      return client.on("error", () => {}).connect();
    },
    send: (client, ...words) => client.sendCommand(words),
    pipeline: (client) => client.multi(),
    flush: (commands) => commands.execAsPipeline(),
    exec: (commands) => commands.exec().catch((error) => (error instanceof WatchError ? null : Promise.reject(error))),
    scan: (client) => client.scanIterator({ MATCH: "key:*", COUNT: 100 }),
    setFor: (client, key, ms) => client.set(key, "1", { PX: ms }),
    commands: async (client) => (await client.command()).map(({ name, arity }) => [name, arity]),
  };
}

function ioredis(Redis) {
  const answers = async (commands) => (await commands.exec())?.map(([error, answer]) => error ?? answer) ?? null;
  return {
    async connect(credentials) {
      const client = new Redis({ host, port, protocol, connectionName: "compat", lazyConnect: true, retryStrategy: null, ...credentials });
      // `connect` only says that the connection was closed. The event says why.
      await new Promise((resolve, reject) => client.on("error", reject).connect().then(resolve, reject));
      return client;
    },
    send: (client, ...words) => client.call(...words),
    pipeline: (client) => client.pipeline(),
    flush: answers,
    exec: answers,
    scan: (client) => client.scanStream({ match: "key:*", count: 100 }),
    setFor: (client, key, ms) => client.set(key, "1", "PX", ms),
    commands: async (client) => (await client.command()).map(([name, arity]) => [name, arity]),
  };
}

const library = {
  // By default it gives a command up after 5 s, which a busy machine needs for the pipeline.
  "node-redis": () => nodeRedis(require("redis"), { RESP: protocol, commandOptions: { timeout: 120_000 } }),
  "node-redis-4": () => nodeRedis(require("redis4"), {}),
  ioredis: () => ioredis(require("ioredis")),
}[LIBRARY]();

async function passwords(client) {
  const read = async (credentials) => (await library.connect(credentials)).get("none");
  await rejects(read({}), /NOAUTH/);
  await rejects(read({ password: "wrong" }), /WRONGPASS/);
  same(await read({ username: "default", password: PASSWORD }), null);
  same(await library.send(client, "CLIENT", "GETNAME"), "compat");
  // A library may fall back to RESP2 silently.
  const hello = await library.send(client, "HELLO");
  same(Array.isArray(hello) ? hello[hello.indexOf("proto") + 1] : hello.proto, protocol);
}

async function values(client) {
  same(await library.send(client, "FLUSHALL"), "OK");
  same([await client.set("a", "ä\r\n"), await client.set("b", "1")], ["OK", "OK"]);
  same([await client.get("a"), await client.get("none"), await client.exists("a")], ["ä\r\n", null, 1]);
  await rejects(client.incr("a"), /not an integer/);
  same(await client.unlink("a"), 1);
}

async function pipeline(client) {
  const commands = library.pipeline(client);
  KEYS.forEach(() => commands.echo(LONG));
  KEYS.forEach((key) => commands.set(key, key));
  KEYS.forEach((key) => commands.get(key));
  KEYS.forEach(() => commands.incr("count"));
  const expected = [KEYS.map(() => LONG), KEYS.map(() => "OK"), KEYS, KEYS.map((_, before) => before + 1)].flat();
  const found = await library.flush(commands);
  same(found.length, expected.length);
  found.forEach((answer, at) => same(answer, expected[at]));
}

async function scan(client) {
  const found = [];
  for await (const keys of library.scan(client)) found.push(keys);
  const keys = new Set(found.flat());
  same([keys.size, KEYS.every((key) => keys.has(key))], [KEYS.length, true]);
}

async function transactions(client) {
  await client.watch("b");
  const next = String(Number(await client.get("b")) + 1);
  same(await library.exec(client.multi().set("b", next).incr("b").get("b")), ["OK", 3, "3"]);
  await client.watch("b");
  await (await library.connect({ password: PASSWORD })).set("b", "another's");
  same(await library.exec(client.multi().set("b", "mine")), null);
  same(await client.get("b"), "another's");
}

async function expiry(client) {
  await library.setFor(client, "long", 3_600_000);
  const seconds = await client.ttl("long");
  ok(seconds > 0 && seconds <= 3600, `${seconds} s`);
  ok(await client.persist("long"));
  same(await client.ttl("long"), -1);
  await library.setFor(client, "short", 50);
  while ((await client.get("short")) !== null) await sleep(20);
  same(await client.ttl("short"), -2);
}

async function description(client) {
  same(new Map(await library.commands(client)).get("get"), 2);
  const info = await client.info();
  match(info, /^role:master\r$/m);
  match(info, /^redis_version:\d+\.\d+\.\d+\r$/m);
}

async function main() {
  const client = await library.connect({ password: PASSWORD });
  for (const step of [passwords, values, pipeline, scan, transactions, expiry, description]) {
    await step(client).catch((cause) => Promise.reject(new Error(`${step.name} failed`, { cause })));
  }
}

// A promise that never ends while no socket is open would otherwise end the process as a success.
process.exitCode = 1;
main().then(() => process.exit(0));
