#!/usr/bin/env bash
# Runs a JetStream cluster of three processes on loopback until Ctrl-C.
#
#   local.sh BROKER DATA_DIRECTORY
#
# PORT is the first client port (default 4222). Routes use PORT+2000, monitoring PORT+4000 and the console
# PORT+6000.
set -euo pipefail
[ $# = 2 ] || { echo "usage: $0 BROKER DATA_DIRECTORY" >&2; exit 2; }
broker=$(realpath "$1") port=${PORT:-4222}
if ! [[ $port =~ ^[1-9][0-9]{0,4}$ ]] || [ "$port" -gt 59533 ]; then
  echo "PORT must be a number from 1 to 59533, not \"$port\"" >&2
  exit 2
fi
mkdir -p "$2"
cd "$2"
start_seconds_max=120
pids=()

# Prints the three addresses from a first port on, separated by commas.
urls() {
  echo "$1://127.0.0.1:$2,$1://127.0.0.1:$(($2 + 1)),$1://127.0.0.1:$(($2 + 2))"
}

start_server() {
  cat > "n$1.conf" << CONF
server_name: n$1
listen: 127.0.0.1:$((port + $1))
http: 127.0.0.1:$((port + 4000 + $1))
websocket {
  listen: 127.0.0.1:$((port + 6000 + $1))
  no_tls: true
  allowed_origins: ["http://localhost:$((port + 6000 + $1))", "http://127.0.0.1:$((port + 6000 + $1))"]
  console: true
}
jetstream { store_dir: "n$1" }
cluster {
  name: local
  listen: 127.0.0.1:$((port + 2000 + $1))
  routes: [$(urls nats $((port + 2000)))]
}
accounts {
  APP { jetstream: enabled, users: [{user: app, password: app}] }
  SYS { users: [{user: admin, password: admin}] }
}
system_account: SYS
no_auth_user: app
CONF
  "$broker" --config "n$1.conf" >> "n$1.log" 2>&1 &
  pids+=($!)
}

healthy() (
  exec 3<> "/dev/tcp/127.0.0.1/$((port + 4000 + $1))" &&
    printf 'GET /healthz HTTP/1.0\r\n\r\n' >&3 && read -r -t 5 _ code _ <&3 && [ "$code" = 200 ]
) 2> /dev/null

fail() {
  echo "Server n$1 $2. The end of $PWD/n$1.log:" >&2
  tail -n 5 "n$1.log" >&2
  exit 1
}

stop() {
  local pid
  for pid in $(jobs -pr); do kill "$pid" 2> /dev/null || true; done
  wait
  echo "Stopped. The data stays in $PWD; delete that directory to start empty."
}

for offset in 0 1 2 200{0,1,2} 400{0,1,2} 600{0,1,2}; do
  if (: <> "/dev/tcp/127.0.0.1/$((port + offset))") 2> /dev/null; then
    echo "Port $((port + offset)) is in use. Choose other ports: make run PORT=$((port + 100))" >&2
    exit 1
  fi
done

trap stop EXIT
trap 'exit 0' INT TERM HUP
for server in 0 1 2; do start_server $server; done
for server in 0 1 2; do
  until healthy $server; do
    kill -0 "${pids[server]}" 2> /dev/null || fail $server exited
    [ $SECONDS -lt $start_seconds_max ] || fail $server "is not healthy after $start_seconds_max s"
    sleep 0.2
  done
done

cat << TEXT
A JetStream cluster of three servers is ready (process ids ${pids[*]}).
Connect any NATS client, without credentials. With the nats CLI:

  export NATS_URL=$(urls nats "$port")
  nats stream add orders --subjects 'orders.>' --replicas 3 --defaults
  nats publish --jetstream orders.new hello
  nats --user admin --password admin server report jetstream

Console:        http://127.0.0.1:$((port + 6000))/console/
                Continue without credentials, or log in as admin/admin to see the servers.
Monitoring:     http://127.0.0.1:$((port + 4000))/jsz
Logs and data:  $PWD
Press Ctrl-C to stop.
TEXT
wait
