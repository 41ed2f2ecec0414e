#!/usr/bin/env bash
# Prints the section "Newest run" of docs/performance.md: runs every benchmark that it needs, ours and those beside others. Takes
# some twelve minutes once all is built, and wants a machine that does nothing else. `goals.sh --folder DIR` keeps what each
# benchmark printed; `goals.sh --read DIR` prints the section from what an earlier run kept there.
set -euo pipefail
cd "$(dirname "$0")"

folder=$(mktemp -d) measures=yes
case ${1:-} in
--folder) folder=$2; mkdir -p "$folder" ;;
--read) folder=$2 measures=no ;;
'') trap 'rm -rf "$folder"' EXIT ;;
*) echo "usage: goals.sh [--folder DIR | --read DIR]" >&2; exit 2 ;;
esac
folder=$(cd "$folder" && pwd)

# measure NAME COMMAND...: keeps what the command prints.
measure() {
    local name=$1
    shift
    echo "$name: $*" >&2
    "$@" >"$folder/$name.txt"
}

if [ $measures = yes ]; then
    processor=$(sed -n 's/^model name[^:]*: //p' /proc/cpuinfo | head -1)
    echo "$(date +%F), $(nproc) cores ($processor), Linux $(uname -r | cut -d. -f1,2), Rust $(rustc --version | cut -d' ' -f2)." \
        >"$folder/machine.txt"
    bench=(cargo bench -q --features multi-paxos --bench)
    measure ours "${bench[@]}" cluster -- --seconds 0.6 --rounds 3 --only limits,memory,durable,reads,faults
    measure defaults "${bench[@]}" cluster -- --seconds 0.1 --rounds 15 --only places,starts
    # In short turns, for a few percent are at stake, and the speed of a shared machine changes by more within a second.
    measure paxos "${bench[@]}" cluster -- --seconds 0.02 --rounds 75 --only engines
    measure threads "${bench[@]}" cluster -- --seconds 0.1 --rounds 15 --only places --threads "$(nproc)"
    measure costs "${bench[@]}" costs -- --seconds 0.5
    cd peers
    measure openraft cargo run -q --release -- cluster --seconds 0.4 --rounds 5
    measure shape cargo run -q --release -- cluster --like-openraft --workers 1 --seconds 0.2 --rounds 7
    measure workers cargo run -q --release -- cluster --like-openraft --workers 16 --seconds 0.2 --rounds 5
    measure engines cargo run -q --release -- engines --seconds 0.2 --rounds 7
    measure etcd ./etcd.sh --rounds 11 --seconds 0.5
    cd ..
fi

# cells FILE TABLE COLUMN ROW...: of the table whose head holds TABLE, that column of each row that begins with ROW (the
# contents of its cells, joined by |).
cells() {
    local file=$folder/$1.txt table=$2 column=$3 row found
    shift 3
    for row; do
        found=$(awk -v table="$table" -v row="| $row |" -v column="$column" -F ' *[|] *' '
            index($0, "|") != 1 { on = 0; next }
            !on { on = 1; here = index($0, table); next }
            here && index($0, row) == 1 { print $(column + 1); exit }' "$file")
        echo "${found:--}"
    done
}

# thousands: 1234567 as 1,234,567.
thousands() { sed -E ':again; s/^([0-9]+)([0-9]{3})/\1,\2/; t again'; }

# requests NAME TABLE COLUMN ROW...: rows of the first table, one for each row of TABLE. COLUMN holds the rate, with the clients
# before it, and p50 and p99 after it.
requests() {
    local name=$1 table=$2 column=$3 row rate p50 p99
    shift 3
    for row; do
        rate=$(cells ours "$table" "$column" "$row" | thousands)
        p50=$(cells ours "$table" $((column + 1)) "$row")
        p99=$(cells ours "$table" $((column + 2)) "$row")
        echo "| $name | $(thousands <<<"${row##* }") | $rate | $p50 | $p99 |"
    done
}

# goal NAME CASES SIGN "BOUND..." FIGURE...: a row of the table of goals. Each figure is held against its bound, or all against
# the last.
goal() {
    local name="$1 | $2" sign=$3 bounds=$4
    shift 4
    awk -v name="$name" -v sign="$sign" -v bounds="$bounds" -v figures="$*" '
    function number(text) { gsub(",", "", text); return text + 0 }
    BEGIN {
        count = split(figures, figure, " "); last = split(bounds, bound, " ")
        for (at = 1; at <= count; at++) {
            value = number(figure[at]); limit = number(bound[at > last ? last : at])
            missed += figure[at] !~ /^[0-9]/ || (sign == "≥" ? value < limit : value > limit)
            list = list (at > 1 ? " / " : "") figure[at]
        }
        gsub(" ", " / ", bounds)
        printf "| %s | %s %s | %s | %s |\n", name, sign, bounds, list, count == 0 ? "not measured" : missed == 0 ? "met" : missed == count ? "not met" : "met in part"
    }'
}

# limit NAME CASES FIGURE...: a row of the table of limits.
limit() {
    local name="$1 | $2"
    shift 2
    echo "| $name | $(sed 's: : / :g' <<<"$*") |"
}

# over "A..." "B...": each A divided by its B.
over() {
    awk -v over="$1" -v under="$2" 'BEGIN {
        count = split(over, a, " "); split(under, b, " ")
        for (at = 1; at <= count; at++) print (b[at] + 0 ? sprintf("%.2f", a[at] / b[at]) : "-")
    }'
}

# percent RATIO...
percent() { awk 'BEGIN { for (at = 1; at < ARGC; at++) print (ARGV[at] + 0 ? sprintf("%.0f", 100 * ARGV[at]) : "-") }' "$@"; }

list() { tr '\n' ' '; }

durable='writes, TCP and files: clients'
memory='writes, in memory'
reads='linearizable reads'
slow="5 ms more per sync of the leader's disk"
stall='500 ms stall, 64 clients'

cat "$folder/machine.txt"
echo
echo "| requests | clients | per second | p50 ms | p99 ms |"
echo "|---|---|---|---|---|"
requests "writes, over TCP and synced to files" "$durable" 2 1 64 1024 4096
requests "linearizable reads, over TCP" "$reads" 3 "idle | 1" "idle | 64" "idle | 1024"
requests "writes, in memory" "$memory" 3 "one at a time | 1" "one at a time | 64" "one at a time | 1024" "one at a time | 4096"

few="1 / 64 clients" some="1 / 64 / 256 clients" many="1 / 64 / 1,024 / 4,096 clients" loaded="64 / 256 / 1,024 clients"
echo
echo "| compared | cases | goal | measured | |"
echo "|---|---|---|---|---|"
goal "writes in memory, relative to openraft" "$many" ≥ "5 4 4 4" $(cells openraft clients 7 1 64 1024 4096)
goal "the same in the shape of openraft's own benchmark, nodes on 1 worker" "$many" ≥ "4 4 5 5" $(cells shape clients 7 1 64 1024 4096)
goal "that, in % of tasks and channels without protocol, log and state machine" "$many" ≥ 70 \
    $(percent $(cells shape clients 10 1 64 1024 4096))
goal "the same with 16 workers" "$many" ≥ 70 $(percent $(cells workers clients 10 1 64 1024 4096))
for runtime in "defaults:a runtime of one thread" 'threads:`#[tokio::main]`'; do
    goal "writes in memory on ${runtime#*:}, in % of the best \`apply_on\`" "1 / 64 / 1,024 clients" ≥ 90 \
        $(percent $(cells "${runtime%%:*}" "default per second" 5 1 64 1024))
done
goal "writes in memory on Multi-Paxos, in % of Raft" "1 client" ≥ 95 $(percent $(cells paxos "memory: clients | Raft" 4 1))
goal "ms from a start with a small log to the first answered write" "a lone node / a follower / all three" ≤ 100 \
    $(cells defaults starts 2 "a lone node, again" "a follower, again" "three nodes, again")
best="ratio: quorate raft, one entry with all (as \`node\` does)"
for peer in raft-rs:3 omnipaxos:1; do
    goal "the engine without a runtime, relative to ${peer%:*}" "1 / 64 / 1,024 commands in flight" ≥ "${peer#*:}" \
        $(for column in 2 3 4; do cells engines engine $column "$best / ${peer%:*}'s best"; done)
done
for request in puts "linearizable gets"; do
    goal "$request of \`examples/kv\`, relative to etcd" "$some" ≥ "4 10 12" \
        $(cells etcd requests 5 "$request | 1" "$request | 64" "$request | 256")
done
goal "puts of \`examples/kv\`, in % of one redis-server that neither replicates nor syncs" "64 / 256 clients" ≥ "40 65" \
    $(percent $(cells etcd requests 8 "puts | 64" "puts | 256"))
goal "the same, in % of a server with three synced files and no protocol or state" "64 / 256 clients" ≥ 90 \
    $(percent $(cells etcd requests 10 "puts | 64" "puts | 256"))
goal "p50 of a synced write, relative to one sync of the disk" "1 client" ≤ 1.6 $(cells ours "$durable" 6 1)
goal "synced writes, in % of the same data path without a protocol" "$loaded" ≥ 50 \
    $(cells ours "$durable" 8 64 256 1024 | tr -d ' %')
goal "p99 of a synced write, relative to its p50" "$loaded" ≤ 5 \
    $(over "$(cells ours "$durable" 4 64 256 1024 | list)" "$(cells ours "$durable" 3 64 256 1024 | list)")
goal "p50 of a linearizable read, relative to a loopback round trip" "1 client" ≤ 2 \
    $(over "$(cells ours "$reads" 4 "idle | 1")" "$(cells ours "limit of the machine" 2 "loopback round trip, 64 bytes")")
goal "commands per second in memory, 64 in each call" "$few" ≥ 1,000,000 \
    $(cells ours "$memory" 3 "64 at once | 1" "64 at once | 64" | thousands)
# slower WAY: p50 with the leader's slow disk, relative to the usual one.
slower() {
    over "$(cells ours "$slow" 4 "leader's disk slow, $1 | 1" "leader's disk slow, $1 | 64" | list)" \
        "$(cells ours "$slow" 4 "usual, $1 | 1" "usual, $1 | 64" | list)"
}
goal "p50 of a write if the leader's disk takes 5 ms more per sync, relative to the usual one" "$few" ≤ 1.1 \
    $(slower "applied once durable")
goal "the same with \`apply_ahead_bytes_max\`" "$few" ≤ 1.1 $(slower "applied ahead")
for way in "applied once durable" "applied ahead"; do
    disks=("the leader's disk, $way" "a follower's disk, $way")
    name="a disk hangs for 500 ms"
    [ "$way" = "applied ahead" ] && name+=", with \`apply_ahead_bytes_max\`"
    goal "$name: elections" "the leader's / a follower's" ≤ 0 $(cells ours "$stall" 4 "${disks[@]}")
    goal "ms until half of the write rate is back" "the same" ≤ 100 $(cells ours "$stall" 5 "${disks[@]}" | tr -d ' ms')
done
allocations="allocations per 64 commands of 256 bytes"
# of_nodes COLUMN COUNT: what a batch costs each of so many nodes, without the call's own.
of_nodes() {
    local all own
    all=$(cells costs "$allocations" "$1" "a client, propose_batch of 64")
    own=$(cells costs "$allocations" "$1" "of these, the call's own")
    awk -v all="$all" -v own="$own" -v count="$2" 'BEGIN { printf "%.1f\n", (all - own) / count }'
}
goal "allocations per node for a batch of 64 commands" "one node / three" ≤ 4 "$(of_nodes 2 1)" "$(of_nodes 3 3)"

echo
echo "| limit | cases | measured |"
echo "|---|---|---|"
limit "tasks and channels without protocol, log and state machine, relative to openraft" "$many" \
    $(cells openraft clients 9 1 64 1024 4096)
one="write + fdatasync, 512 bytes, zero-filled file" three="the same, three files at once"
limit "syncing three files at once, as three nodes on one disk do, relative to one file" "p50" \
    $(over "$(cells ours "limit of the machine" 2 "$three")" "$(cells ours "limit of the machine" 2 "$one")")
limit "p50 of the data path without a protocol, relative to one sync" "1 client" $(cells ours "$durable" 9 1)
for request in puts "linearizable gets"; do
    limit "$request of one redis-server, neither replicated nor synced, relative to etcd" "$some" \
        $(cells etcd requests 7 "$request | 1" "$request | 64" "$request | 256")
done
limit "system calls per synced write, of three nodes and the clients" "1 / 64 / 1,024 clients" \
    $(for row in 1 64 1024; do cells costs "system calls per write" 3 "one at a time | $row"; done)

echo
echo "In the shape of openraft's own benchmark with its 16 workers, writes per second (p50):"
echo
awk -F ' *[|] *' '/^[|]/ { print "| " $2 " | " $3 " | " $4 " | " $5 " |" }' "$folder/workers.txt"
