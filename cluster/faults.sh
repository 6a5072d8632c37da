#!/usr/bin/env bash
# Breaks a cluster of three nodes in all ordinary ways, and checks that nothing is lost, doubled or answered from the past.
#
#   cluster/faults.sh [--short] [--port PORT]
#
# It needs `lineate` on the PATH, or LINEATE_BIN. Everything happens on loopback, from PORT on (7511), and in a temporary directory, which is
# kept if a check fails. It takes a few minutes, and `--short` less. The whole also needs libfaketime for a wrong clock, and
# root for a full disk. It says what it could not check.
set -euo pipefail
unset LINEATE_ADDR LINEATE_PROJECT

lineate=${LINEATE_BIN:-lineate}
port=7511
# How often to kill, to pause and to look.
kills=20
pauses=4
is_short=
while (($#)); do
  case $1 in
    --short) is_short=yes kills=3 pauses=1 ;;
    --port) port=$2 && shift ;;
    *) echo "usage: $0 [--short] [--port PORT]" >&2 && exit 2 ;;
  esac
  shift
done

dir=$(mktemp --directory --tmpdir lineate-faults.XXXXXX)
declare -A pids=()
loops=()
# A directory on a small disk of its own.
disk=
is_done=

end() {
  touch "$dir/stop"
  for pid in "${pids[@]}" "${loops[@]}"; do kill -9 "$pid" 2>/dev/null || true; done
  if [[ $disk ]]; then umount --lazy "$disk"; fi
  if [[ $is_done ]]; then rm -rf "$dir"; else echo "see $dir" >&2; fi
}
trap end EXIT

fail() {
  echo "✗ $*" >&2
  exit 1
}

passed() {
  echo "✓ $* ($((SECONDS - began)) s)"
  began=$SECONDS
}
began=$SECONDS

not_checked() { echo "– not checked: $*"; }

# --- Nodes. `pids` has those that run.

address() { echo "127.0.0.1:$((port + 10 * ($1 - 1)))"; }
all=$(address 1),$(address 2),$(address 3)
nodes=1=127.0.0.1:$((port + 1)),2=127.0.0.1:$((port + 11)),3=127.0.0.1:$((port + 21))

# Starts a node, with more variables in its environment if there are any.
start() {
  touch "$dir/started-$1"
  env "${@:2}" "$lineate" serve --data-dir "$dir/node-$1" --listen "$(address "$1")" --node "$1" --nodes "$nodes" \
    >>"$dir/node-$1.log" 2>&1 &
  pids[$1]=$!
  disown
}

# Sends a signal that ends a node, and waits until it has ended.
end_node() {
  kill "-$2" "${pids[$1]}"
  while kill -0 "${pids[$1]}" 2>/dev/null; do sleep 0.05; done
  unset "pids[$1]"
}

# Prints a page of a node; nothing if it does not answer.
page() {
  timeout 2 bash -c 'exec 3<>"/dev/tcp/127.0.0.1/$0"
    printf "GET %s HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n" "$1" >&3
    cat <&3' "$((port + 10 * ($1 - 1)))" "$2" 2>/dev/null || true
}

leader() {
  for ((try = 0; try < 600; try++)); do
    for node in 1 2 3; do
      if page "$node" /metrics | grep --quiet '^lineate_leads 1$'; then
        echo "$node"
        return
      fi
    done
    sleep 0.1
  done
  fail "no node leads"
}

# --- The program, asking all nodes, with JSON as its answer.

cli() { "$lineate" "$@" --addr "$all" --format json; }
cli_on() { "$lineate" "${@:2}" --addr "$(address "$1")" --format json; }

# The first value with this name in a JSON document that has one on each line.
field() { sed --quiet "s/^ *\"$1\": \"\{0,1\}\([^\",]*\)\"\{0,1\},\{0,1\}$/\1/p" | sed --quiet 1p; }

# Repeats a check for up to two minutes.
until_true() {
  for ((try = 0; try < 600; try++)); do
    if "${@:2}"; then return; fi
    sleep 0.2
  done
  fail "$1"
}

rows_on() {
  local status
  status=$(cli_on "$1" cluster status 2>/dev/null) || return 0
  echo $(($(field sealed_rows <<<"$status") + $(field open_rows <<<"$status")))
}
has_rows() { [[ $(rows_on "$1") == "$2" ]]; }
is_ready() { page "$1" /health/ready | grep --quiet '^HTTP/1.1 200'; }
is_fine() { [[ $(cli cluster status 2>/dev/null | field state) == fine ]]; }

# A node that is just back may not be reached by the others yet.
have_same_data() { cli cluster compare >"$dir/compared.json" 2>&1; }

# Each node has as many rows, and all have the same data.
check_rows() {
  for node in 1 2 3; do until_true "node $node does not get to $1 rows" has_rows "$node" "$1"; done
  until_true "the nodes have different data; see compared.json" have_same_data
}

# Each of the keys from k1 on is in a view once.
check_keys() {
  cli export "$1" --output "$dir/$1.ndjson" --force >/dev/null
  grep --only-matching '"k":"[^"]*"' "$dir/$1.ndjson" | sort >"$dir/found"
  seq --format '"k":"k%.0f"' "$2" | sort | cmp --silent - "$dir/found" || fail "view $1 does not have each of $2 rows once"
}

rows() { seq "$1" "$2" | sed 's/.*/{"k":"k&","ts":"2024-01-01T00:00:00Z","x":&}/'; }

# Does something again and again in the background, until $dir/stop exists.
repeat() {
  rm -f "$dir/stop"
  (while [[ ! -e $dir/stop ]]; do "$@"; done) &
  loops+=($!)
}
end_loops() {
  touch "$dir/stop"
  wait "${loops[@]}"
  loops=()
}

# --- The checks.

for node in 1 2 3; do start "$node"; done
until_true "the nodes do not become a cluster" cli cluster found >/dev/null 2>&1
cat >"$dir/views.yaml" <<'YAML'
project: p
entities: [{name: u, keys: [{name: k, type: string}]}]
views:
  - {name: pushed, entity: u, event_time: ts, features: [{name: x, type: int64}]}
  - {name: loaded, entity: u, event_time: ts, features: [{name: x, type: int64}]}
  - {name: filled, entity: u, event_time: ts, features: [{name: x, type: int64}]}
services: [{name: s, features: ["pushed.*", "loaded.*"]}]
YAML
cli apply "$dir/views.yaml" >/dev/null
passed "three nodes are a cluster"

pushed=6000
mkfifo "$dir/rows"
cli push pushed <"$dir/rows" >"$dir/pushed.json" &
push=$!
exec {input}>"$dir/rows"
send() { rows "$1" "$2" >&"$input" || fail "the push ended before its rows did"; }
# At the kill, a quarter of the rows is written, a quarter was just sent, and the push still waits for the other half.
send 1 $((pushed / 4))
until_true "the push does not begin" has_rows 1 $((pushed / 4))
killed=$(leader)
send $((pushed / 4 + 1)) $((pushed / 2))
end_node "$killed" KILL
send $((pushed / 2 + 1)) $pushed
exec {input}>&-
wait $push || fail "the push failed when the leader was killed"
[[ $(field rows <"$dir/pushed.json") == "$pushed" ]] || fail "the push did not write all rows: $(cat "$dir/pushed.json")"
start "$killed"
check_rows $pushed
check_keys pushed $pushed
passed "a push outlives its leader, and every node has each row once"

is_loading() { kill -0 "$load" 2>/dev/null && [[ ! -s $dir/loaded.json ]]; }
uploads_on() { page "$1" /metrics | grep '^lineate_requests_total{method="/lineate.v1.Store/Upload"' || true; }

# A kill counts if the leader has the file, and the load is not answered when the leader is gone. The delay before the kill adapts to the
# speed of the program, so that kills hit all later phases of a load.
loaded=0 loads=0 hits=0 size=500 longest_delay_ms=200
while ((hits < kills)); do
  loads=$((loads + 1))
  rows $((loaded + 1)) $((loaded + size)) >"$dir/load-$loads.ndjson"
  loaded=$((loaded + size))
  killed=$(leader)
  uploads=$(uploads_on "$killed")
  : >"$dir/loaded.json"
  cli ingest loaded "$dir/load-$loads.ndjson" >>"$dir/loaded.json" 2>"$dir/load.log" &
  load=$!
  while is_loading && [[ $(uploads_on "$killed") == "$uploads" ]]; do :; done
  sleep "$((RANDOM % longest_delay_ms))e-3"
  is_hit=
  if is_loading; then
    end_node "$killed" KILL
    if is_loading; then is_hit=yes; fi
    start "$killed"
  fi
  if ! wait $load; then
    # The short form also runs on busy machines, where an election can take longer than a client waits.
    [[ $is_short ]] && grep -q unavailable "$dir/load.log" || fail "load $loads failed: $(cat "$dir/load.log")"
    until_true "load $loads cannot be repeated" cli ingest loaded "$dir/load-$loads.ndjson" >/dev/null
  fi
  # Otherwise the next kill could leave no majority.
  until_true "node $killed does not come back" is_ready "$killed"
  if [[ $is_hit ]]; then
    hits=$((hits + 1)) longest_delay_ms=$((longest_delay_ms * 3 / 2))
  elif ((longest_delay_ms > 20)); then
    longest_delay_ms=$((longest_delay_ms / 2))
  else
    size=$((size * 2))
    ((size < 500000)) || fail "loads end before their leader can be killed"
  fi
done
check_rows $((pushed + loaded))
check_keys loaded $loaded
passed "$loads files are loaded once, although the leader was killed during $hits of the loads"

# Blobs that were pending at a kill are removed soon after the next election. Later ones can stay for 90 s, if a compaction dropped them
# before a follower saw them in use. The short form does not wait for those.
awaited=(-mindepth 1)
if [[ $is_short ]]; then
  awaited+=(! -newer "$dir/started-$killed")
  not_checked "blobs that became pending after the last kill (needs the long form)"
fi
# Lists temporary files, pending blobs, and other blobs that nothing refers to.
leftovers_on() {
  local report
  # A node that loses an election between an upload and its use keeps the upload for an hour, unless it is restarted.
  find "$dir/node-$1/tmp" -mindepth 1 ! \( -name 'upload-*' -newer "$dir/started-$1" \)
  find "$dir/node-$1/blobs/pending" "${awaited[@]}"
  report=$(cli_on "$1" verify) || echo "verify failed: $report"
  [[ $(sed --quiet '/"unreferenced blobs, kept"/,$p' <<<"$report" | field count) == 0 ]] || echo "unreferenced blobs: $report"
}
is_clean() { leftovers_on "$1" >"$dir/leftovers" 2>&1 && [[ ! -s $dir/leftovers ]]; }
for node in 1 2 3; do until_true "node $node keeps files of interrupted loads; see $dir/leftovers" is_clean "$node"; done
passed "no node keeps temporary files or unreferenced blobs of the interrupted loads"

# Writes when a lookup began, when it was answered, and its `as_of`.
look_up() {
  local begun answer
  begun=$(date +%s%N)
  if answer=$("$lineate" get s --entity k=k1 --addr "$1" --format json 2>/dev/null); then
    echo "$begun $(date +%s%N) $(field as_of <<<"$answer")" >>"$dir/lookups-$1"
  fi
}
for node in 1 2 3; do repeat look_up "$(address "$node"),$all"; done
for ((round = 1; round <= pauses; round++)); do
  sleep 1
  paused=$(leader)
  kill -STOP "${pids[$paused]}"
  sleep 4
  kill -CONT "${pids[$paused]}"
done
sleep 1
end_loops
cat "$dir"/lookups-* | sort --numeric-sort >"$dir/lookups"
awk '{ begun[NR] = $1; ended[NR] = $2; as_of[NR] = $3 }
  END { for (one in begun) for (other in begun) if (ended[other] < begun[one] && as_of[other] > as_of[one]) exit 1 }' \
  "$dir/lookups" || fail "a lookup was answered from before an earlier answer; see $dir/lookups"
(($(wc --lines <"$dir/lookups") >= 10)) || fail "too few lookups were answered: $(wc --lines <"$dir/lookups")"
passed "time never goes back in $(wc --lines <"$dir/lookups") lookups while leaders hang"

until_true "the cluster does not recover" is_fine
push_one() {
  pushed=$((pushed + 1))
  rows $pushed $pushed | cli push pushed >/dev/null 2>>"$dir/refused" || echo "a push failed" >>"$dir/refused"
  echo $pushed >"$dir/last"
}
get_one() { cli get s --entity k=k1 >/dev/null 2>>"$dir/refused" || echo "a lookup failed" >>"$dir/refused"; }
repeat push_one
repeat get_one
for node in 1 2 3; do
  end_node "$node" TERM
  start "$node"
  until_true "node $node does not come back" is_fine
done
end_loops
[[ ! -s $dir/refused ]] || fail "clients saw errors during a rolling restart: $(cat "$dir/refused")"
pushed=$(cat "$dir/last")
check_rows $((pushed + loaded))
check_keys pushed "$pushed"
passed "no client sees an error while all nodes are restarted in turn"

# Kills leaders until a node leads.
make_leader() {
  local other
  for ((try = 0; try < 50; try++)); do
    other=$(leader)
    if [[ $other == "$1" ]]; then return; fi
    end_node "$other" KILL
    leader >/dev/null
    start "$other"
    until_true "node $other does not come back" is_fine
  done
  fail "node $1 never leads"
}

faketime=$(compgen -G '/usr/lib*/*/faketime/libfaketimeMT.so.1' || true)
if [[ $is_short ]]; then
  not_checked "a wrong clock (needs the long form)"
elif [[ ! $faketime ]]; then
  not_checked "a wrong clock (needs libfaketime)"
else
  wrong=$(($(leader) % 3 + 1))
  end_node "$wrong" TERM
  start "$wrong" LD_PRELOAD="$faketime" FAKETIME=+365d FAKETIME_DONT_FAKE_MONOTONIC=1
  has_fault() { [[ $(cli_on "$wrong" cluster status | grep --count '"fault": "') != 0 ]]; }
  until_true "node $wrong does not notice that its clock is wrong" has_fault
  for ((round = 1; round <= 5; round++)); do
    killed=$(leader)
    [[ $killed != "$wrong" ]] || fail "node $wrong leads, and its clock is wrong"
    end_node "$killed" KILL
    push_one
    start "$killed"
    until_true "node $killed does not come back" is_ready "$killed"
    # If the next leader died before this node has the latest entries, only the node with the wrong clock would have them.
    sleep 1
  done
  [[ ! -s $dir/refused ]] || fail "nothing can be written while a clock is wrong: $(cat "$dir/refused")"
  end_node "$wrong" TERM
  start "$wrong"
  until_true "node $wrong does not recover from a wrong clock" is_fine
  passed "a node that is a year ahead does not lead"
fi

small=$(($(leader) % 3 + 1))
if [[ $is_short ]]; then
  not_checked "a full disk (needs the long form)"
elif ! mkdir "$dir/small" || ! mount -t tmpfs -o size=1G tmpfs "$dir/small" 2>/dev/null; then
  not_checked "a full disk (needs root)"
else
  disk=$dir/small
  end_node "$small" TERM
  mv "$dir/node-$small" "$disk/store"
  ln --symbolic "$disk/store" "$dir/node-$small"
  start "$small"
  make_leader "$small"
  cat /dev/zero >"$disk/filler" 2>/dev/null || true
  since=$(date +%s%N)
  write_one() { rows 1 1 | cli push filled >/dev/null 2>&1; }
  until_true "nothing can be written while the disk of node $small is full" write_one
  took=$((($(date +%s%N) - since) / 1000000))
  ((took < 5000)) || fail "nothing could be written for $took ms when the disk of the leader was full"
  for ((round = 1; round <= 20; round++)); do write_one || fail "node $small leads again, and its disk is full"; done
  rm "$disk/filler"
  until_true "node $small does not recover from a full disk" is_fine
  passed "$took ms after the disk of the leader was full, another node writes"
fi

held=$(rows_on "$(leader)")
lost=$(($(leader) % 3 + 1))
end_node "$lost" TERM
rm -r "$dir/node-$lost"
start "$lost"
refused() { [[ $(cli_on "$lost" cluster found 2>&1) == *"lineate cluster replace $lost"* ]]; }
until_true "a node without its data is not refused" refused
cli cluster replace "$lost" >/dev/null
until_true "the node that was replaced does not catch up" is_fine
check_rows "$held"
passed "a node without its data is refused, and then replaced"

printf 'event_timestamp,k\n2024-01-02T00:00:00Z,k1\n2024-01-02T00:00:00Z,k2\n' >"$dir/labels.csv"
cli dataset create d --spine "$dir/labels.csv" --service s >/dev/null
for node in 1 2 3; do cli_on "$node" dataset verify d >/dev/null || fail "node $node does not verify the training set"; done
passed "a training set is verified on every node"

text=private-$RANDOM$RANDOM
rows 1 1 >"$dir/$text.ndjson"
load=$(cli ingest loaded "$dir/$text.ndjson" --again | field load_id)
is_kept() { grep --recursive --quiet --no-messages "$text" "$dir"/node-?/; }
# A file that vanished during the search makes it fail with 2. Then it is repeated.
is_erased() {
  local found=0
  is_kept || found=$?
  ((found == 1))
}
is_kept || fail "the text to erase is nowhere"
# A node that never saw the load's files in use keeps them for a minute more.
sleep 3
cli erase "load:l$load" --yes >/dev/null
until_true "the text that was erased is still in a data directory" is_erased
passed "an erased text is in no data directory"

is_done=yes
