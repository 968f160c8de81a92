#!/usr/bin/env bash
# Lets a program write a fixture, and records what this program reads from it. doc.go describes the files.
#
#   create.sh PROGRAM ARCHIVE          data directories, settings and a backup; PROGRAM is built from ./writer
#   create.sh PROGRAM ARCHIVE backup   only a backup, with what the program supports
#
# This requires curl, jq, redis-cli and zip, and the ports 4701 to 4705.
set -euo pipefail
program=$(realpath "$1") archive=$(realpath "$2") only=${3:-}
if [[ -e $archive ]]; then
  echo "$archive exists: a fixture is never written again" >&2
  exit 1
fi
work=$(mktemp -d)
trap 'kill -KILL $(jobs -p) 2>/dev/null || true; rm -rf "$work"' EXIT
mkdir "$work/fixture"
cd "$work/fixture"
unset "${!EPAXOS_@}"
export EPAXOS_PROFILE=cluster/client.yaml

epaxos() { "$program" "$@"; }
has() { epaxos --help | grep "^  $1 " >/dev/null; }
api() { curl -fsS "127.0.0.1:4704/epaxos/v1/$1" -d "${@:2}"; }
consul() { curl -fsS -X "$1" "127.0.0.1:4704/v1/$2" "${@:3}"; }
digits() { awk -v n="$1" 'BEGIN { for (i = 0; i < n; i++) printf "%d", i % 10 }'; }
start() {
  for n in 1 2 3; do
    "$program" serve --config cluster/n$n/config.yaml >>"$work/log" 2>&1 &
    replicas[n]=$!
  done
  epaxos put started yes --timeout 1m
}
kill_all() {
  # shellcheck disable=SC2046 # one word each
  kill -KILL $(jobs -pr) || true
  wait || true
}
long=long/$(digits 3900)
century=867240h # 99 years: a TTL also runs while the fixture is in the repository

write_keys() {
  epaxos put small blue
  epaxos put overwritten first
  epaxos put deleted once
  epaxos put deleted twice
  epaxos del deleted
  printf '%s\n' 'then put empty ""' 'then put "\x00\x01" "\xff\x00"' | epaxos txn
  for bytes in 3000 100000; do digits $bytes | epaxos put large/$bytes; done
  digits 1048576 | epaxos put large/1048576 || [[ -n $only ]]
  for i in $(seq 100); do echo "then put many/$i $i"; done | epaxos txn
  for i in $(seq 8); do epaxos put "$long/$i" "$i"; done
  epaxos add added --by 40
  epaxos add added --by 2
}

write_ttls() {
  epaxos put ttl/put value --ttl $century
  epaxos put ttl/empty '' --ttl $century
  epaxos put "$long/ttl" value --ttl $century
  digits 5000 | epaxos put ttl/large --ttl $century
  epaxos add ttl/added --by 7 --ttl $century
  epaxos put ttl/later value
  epaxos expire ttl/later $century
  epaxos put overdue value --ttl 3m # this one has ended when a test runs
}

write_users() {
  epaxos access add shop --write shop/ --write "$long/" --read config/
  epaxos access add root --admin
  epaxos access add gone --read ''
  epaxos access remove gone
  epaxos put shop/door open --profile cluster/shop.yaml
}

write_through_agent() {
  "$program" agent --http 127.0.0.1:4704 --redis 127.0.0.1:4705 >>"$work/log" 2>&1 &
  curl -fs --retry 30 --retry-connrefused 127.0.0.1:4704/v1/status/leader
  redis-cli -p 4705 set cart:7 apples ex $((99 * 365 * 86400))
  consul PUT 'kv/consul/flags?flags=42' -d value
  for behavior in release delete; do
    id=$(consul PUT session/create -d "{\"Node\": \"db1\", \"TTL\": \"12h\", \"Behavior\": \"$behavior\"}" | jq -r .ID)
    consul PUT "kv/consul/$behavior?acquire=$id" -d holder
  done
}

# write_history changes the keys under history/ in each way.
write_history() {
  epaxos access add clerk --write history/
  epaxos put history/small first
  epaxos put history/small second --ttl $century --profile cluster/clerk.yaml
  epaxos add history/added --by 3
  digits 5000 | epaxos put history/large
  printf '%s\n' 'then del history/large' 'then del history/small' | epaxos txn
}

# write_cutoffs hides earlier changes in both ways: by a purge, which needs all replicas, and by the date of a right.
write_cutoffs() {
  epaxos put hidden/purged secret
  epaxos put hidden/purged public
  epaxos purge-history hidden/purged --yes
  epaxos put hidden/earlier secret
  epaxos put hidden/earlier public
  epaxos access add newcomer --read hidden/
}

# write_marks leaves what an undo must recognize: a final request, an earlier undo, and a lock.
write_marks() {
  api txn '{"final": true, "then": [{"op": "put", "key": "marked/final", "value": "invoice"}]}'
  epaxos put marked/undone wrong
  epaxos undo --prefix marked/undone --since 1h --yes
  redis-cli -p 4705 set lock holder nx ex $((99 * 365 * 86400))
}

write_through_api() {
  api enqueue '{"queue": "mail", "id": "17", "value": "waiting"}'
  api incr '{"key": "keyed"}' -H 'Idempotency-Key: any string'
}

# begin_job QUEUE TIMEOUT enqueues a job, and prints its first attempt, which lasts for so many seconds.
begin_job() {
  api enqueue "{\"queue\": \"$1\", \"id\": \"1\", \"value\": \"job of $1\"}" >/dev/null
  api job/take "{\"queue\": \"$1\", \"timeout_s\": $2, \"wait_s\": 10}" | jq -e .job
}

# write_jobs leaves a job in each state, in a queue of that name, and prints the last attempts by their queues.
write_jobs() {
  year=$((365 * 86400))
  api enqueue '{"queue": "later", "id": "1", "value": "job of later", "due": "2999-01-01T00:00:00Z"}' >/dev/null
  begin_job running $year | jq '{running: .}'
  begin_job abandoned 0.001 | jq '{abandoned: .}'

  retried=$(begin_job retried $year)
  api job/retry "$(jq '{receipt}' <<<"$retried")" >/dev/null
  jq '{retried: .}' <<<"$retried"

  api job/fail "$(begin_job failed $year | jq '{receipt}')" >/dev/null
  api job/failed '{"queue": "failed"}' | jq '{failed: .jobs[0]}'

  begin_job exhausted 0.001 >/dev/null
  api job/take '{"queue": "exhausted", "attempts": 1, "wait_s": 1}' >/dev/null
  api job/failed '{"queue": "exhausted"}' | jq '{exhausted: .jobs[0]}'
}

# record_keys prints the keys with a prefix. "get" adds the lease and the expiry, unless the key cannot be an argument.
record_keys() {
  epaxos range --prefix "$1" --all -o json | jq -c '.pairs[] | select(.key != "overdue")' | while read -r pair; do
    key=$(jq -r '.key | select(type == "string" and (explode | min) > 0)' <<<"$pair")
    { echo "$pair"; [[ -z $key ]] || epaxos get "$key" -o json; } | jq -cs 'add | {
      key: (.key.base64? // (.key | @base64)), value: (.value_base64 // (.value | @base64)), version, lease, expires}'
  done | jq -s .
}

epaxos init --dir cluster --replicas 3 --base-port 4700
if [[ -z $only ]]; then # one configuration has every setting
  sed -Ei 's/^# ([a-z_]+:( [^ ]+)?|  .*)$/\1/; s/^  # ([a-z_]+: [^ ]+)$/  \1/
    s/^advertise: .*/advertise: 127.0.0.1:4702/' cluster/n2/config.yaml
fi
start
write_keys
kill -TERM "${replicas[@]}" # this moves the state to tables of Badger
wait
start
if [[ -z $only ]]; then
  epaxos reads set config/ --at 1,2
  epaxos put config/mode strict
  epaxos status -o json | jq 'map(.status.members) | max_by(.epoch)' >members.json
  sed -i "s/^# history: .*/history: $(jq .history members.json)/" cluster/client.yaml
  if has purge-history; then write_cutoffs; fi
  kill -KILL "${replicas[3]}" # it has to execute all that follows from the logs of the others
fi
epaxos put overwritten second
epaxos del "$long/8"
epaxos put leased value --lease "$(epaxos lease grant --ttl 24h -o raw)"
session=$(epaxos session open --ttl 24h -o raw)
epaxos incr counter --by 40 --request "$session/1"
epaxos incr counter --by 2
epaxos put request "$session/1"
if has expire; then write_ttls; fi
if has access; then write_users; fi
if has agent; then write_through_agent; fi
if has history; then
  write_history
  write_through_api
  write_jobs | jq -s add >jobs.json
  epaxos history --prefix history/ -o json | jq -s 'sort_by(.key)' >history.json
fi
if has purge-history; then
  write_marks
  api job/fail "$(begin_job explained 3600 | jq '{receipt, reason: "no such address"}')"
  api job/repeat "{\"queue\": \"recurring\", \"id\": \"1\", \"period_s\": $((366 * 86400)), \"value\": \"job of recurring\"}" >recurring.json
  epaxos history --prefix marked/ -o json | jq -s 'sort_by(.key)' >marked.json
fi
if [[ -z $only ]]; then
  printf '%s\n' 'then put "\xff\xfe" binary' | epaxos txn
  epaxos access add gone --write gone/ --quota 1MiB
  epaxos call restock '{"Key": "stock/book", "Count": 5}'
  epaxos call stamp '{"Key": "stock/stamp", "Count": 99}'
  epaxos lease list -o json >leases.json
fi
epaxos snapshot save backup.snapshot
record_keys '' >keys.json
if has access; then epaxos access list -o json >users.json; fi
if has agent; then consul GET 'kv/consul/?recurse' >consul.json; fi

[[ -n $only ]] || epaxos crash "${replicas[1]}" "${replicas[2]}"
kill_all
if [[ -z $only ]]; then # the program replays the logs, and the fixture keeps them as they were
  cp -a cluster "$work/crashed"
  start
  record_keys replay/ >replayed.json
  kill_all
fi
rm -r cluster
[[ -n $only ]] || mv "$work/crashed" cluster
if [[ -z $only ]]; then
  epaxos init --dir five --replicas 5 --base-port 4700
  epaxos deputies five >deputies.json 2>>"$work/log"
fi
zip -q -9 -r -X "$archive" .
