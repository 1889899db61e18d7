#!/usr/bin/env bash
# Tests local.sh: it serves the console and an R3 stream, stops all its servers on a signal, and keeps the data.
set -euo pipefail
cd "$(dirname "$0")"

# Below the ephemeral range, so that no other test is given one of these ports.
export PORT=$((21000 + RANDOM % 1000))
nats=("${MYELIN_TOOLS:?}/nats" --no-context --timeout 30s --server "127.0.0.1:$PORT")
data=$(mktemp -d)
runner=
trap '[ -z "$runner" ] || { tail -n 20 "$data"/*.log; kill "$runner"; wait; }; rm -rf "$data"' EXIT

start() {
  : > "$data/output"
  ./local.sh "${MYELIN_BROKER:?}" "$data" >> "$data/output" &
  runner=$!
  until grep -q Ctrl-C "$data/output"; do
    kill -0 "$runner"
    sleep 0.2
  done
}

stop() {
  kill "$runner"
  wait "$runner"
  runner=
}

start
curl --silent --show-error --fail --noproxy '*' "$(grep -o 'http://.*/console/' "$data/output")" | grep '<title>Myelin console'
"${nats[@]}" stream add orders --subjects 'orders.>' --replicas 3 --defaults > /dev/null
"${nats[@]}" publish --jetstream orders.new hello
stop
# This start refuses to run if a server of the first one still listens.
start
"${nats[@]}" stream get orders 1 | grep -x hello
stop
