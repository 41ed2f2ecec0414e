#!/usr/bin/env bash
# Measures three members of Debian's etcd, and three of examples/kv, side by side on this machine: one disk, both synced,
# each over its own protocol; and beside them a single redis-server that neither syncs nor replicates, as what a server can do
# here at best. `etcd.sh --rounds 5 --seconds 2` prints the table. Needs root once, to install etcd-server and redis-server.
# PROFILE=dev builds quickly, only to see that it runs. KV, an absolute path, names a quorate-kv that is built already.
set -euo pipefail
cd "$(dirname "$0")"

if ! command -v etcd >/dev/null || ! command -v redis-server >/dev/null; then
    apt-get update -q && apt-get install -q -y --no-install-recommends etcd-server redis-server
    # The packages start servers of their own; they must not be measured.
    if command -v systemctl >/dev/null; then systemctl stop etcd redis-server 2>/dev/null || true; fi
fi >&2
profile=${PROFILE:-release}
built=${profile/#dev/debug}
cargo build --locked --profile "$profile" -q --bin served
[ -n "${KV:-}" ] || cargo build --locked --profile "$profile" -q --manifest-path ../../Cargo.toml -p quorate-kv
target=$(cargo metadata --format-version 1 --no-deps | grep -o '"target_directory":"[^"]*"' | cut -d'"' -f4)
kv=${KV:-${CARGO_TARGET_DIR:-../../target}/$built/quorate-kv}

data=$(mktemp -d)
started=()
stop() {
    kill "${started[@]}" 2>/dev/null || true
    wait 2>/dev/null || true
    rm -rf "$data"
}
trap stop EXIT

members=n1=http://127.0.0.1:23801,n2=http://127.0.0.1:23802,n3=http://127.0.0.1:23803
peers=(--peer 1=127.0.0.1:27001 --peer 2=127.0.0.1:27002 --peer 3=127.0.0.1:27003)
for id in 1 2 3; do
    etcd --name "n$id" --data-dir "$data/etcd-$id" \
        --listen-client-urls "http://127.0.0.1:2379$id" --advertise-client-urls "http://127.0.0.1:2379$id" \
        --listen-peer-urls "http://127.0.0.1:2380$id" --initial-advertise-peer-urls "http://127.0.0.1:2380$id" \
        --initial-cluster "$members" --initial-cluster-state new >"$data/etcd-$id.log" 2>&1 &
    started+=($!)
    "$kv" node --id $id --data "$data/kv-$id" --listen "127.0.0.1:2640$id" \
        --peer-listen "127.0.0.1:2700$id" "${peers[@]}" >"$data/kv-$id.log" 2>&1 &
    started+=($!)
done
redis-server --port 26400 --bind 127.0.0.1 --save '' --appendonly no --dir "$data" >"$data/redis.log" 2>&1 &
started+=($!)
sleep 5
# A new log fills its first files with zeros while it writes. The ceiling's files are filled beforehand, so kv is measured once it reuses its own.
[ "$profile" = dev ] || redis-benchmark -p 26401 -t set -d 256 -P 16 -n 1000000 -q >/dev/null 2>&1
echo "etcd: $(etcd --version | head -1); machine: $(nproc) cores, $(uname -r)"
"$target/$built/served" --etcd 127.0.0.1:23791,127.0.0.1:23792,127.0.0.1:23793 \
    --kv 127.0.0.1:26401,127.0.0.1:26402,127.0.0.1:26403 --alone 127.0.0.1:26400 "$@"
