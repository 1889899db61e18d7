#!/usr/bin/env bash
# Measures continuous backup against a MinIO on loopback. Stores go in TMPDIR.
#
#   backup.sh BINARY_DIRECTORY on|stalled [BENCH OPTION...]   Myelin with a backup against Myelin without one
#   backup.sh BINARY_DIRECTORY restore MIB                    a restore, against `nats backup restore` on nats-server
#
# BINARY_DIRECTORY holds myelin, bench and bench-driver, as `make bench` builds them.
set -euo pipefail
[[ ${2:-} =~ ^(on|stalled|restore)$ ]] || { sed -n 's/^#   /usage: /p' "$0" >&2; exit 2; }
binaries=$(realpath "$1") mode=$2
shift 2
cd "$(dirname "$0")/../.."

PATH=$binaries:$(testing/tools/build.sh):$PATH
minio=$(testing/tools/minio.sh)
scratch=$(mktemp -d)
trap 'jobs -p | xargs -r kill -KILL; wait 2> /dev/null; rm -rf "$scratch"' EXIT
cd "$scratch"

s3=127.0.0.1:${S3_PORT:-19000} address=127.0.0.1:${NATS_PORT:-19222}
export NATS_URL=$address MYELIN_BACKUP_SERVER=nats://sys:sys@$address
backup="backup { url: \"s3://bench\", endpoint: \"http://$s3\", interval: \"10s\","
backup+=" access_key_id: bench, secret_access_key: bench-secret }"

await() {
  for _ in {1..300}; do
    if "$@" &> /dev/null; then return; fi
    sleep 0.1
  done
  "$@"
}

# compare [BENCH OPTION...]: `bench` starts its servers with `-c FILE`, and a wrapper adds the backup to that file.
compare() {
  cat > with-backup << EOF
#!/bin/sh
[ "\$1" != -c ] || sed -i 's|^jetstream {\$|& $backup|' "\$2"
exec myelin "\$@"
EOF
  chmod +x with-backup
  bench compare --ours "$scratch/with-backup" --reference "$binaries/myelin" "$@" | sed 's/nats-server/No backup/'
}

# start_filled PROGRAM JETSTREAM_OPTIONS MIB: starts a server with one object of random bytes.
start_filled() {
  echo "listen: $address, jetstream { store_dir: store, $2 }, accounts { \$SYS { users: [{ user: sys, password: sys }] } }" > conf
  "$1" -c conf 2> "$1.log" &
  await nats --no-context object add bench
  head -c "$3M" /dev/urandom | nats --no-context --timeout 30m object put bench --name object --no-progress > /dev/null
}

# time_restore NAME COMMAND...: the final sync is timed too, because nats-server answers before it.
time_restore() {
  nats --no-context --timeout 5m stream rm OBJ_bench --force
  sync
  local TIMEFORMAT="$1: restore %1R s"
  time "${@:2}" > /dev/null
  TIMEFORMAT="$1: sync %1R s"
  time sync
  nats --no-context stream state OBJ_bench | grep Bytes
  kill $! && wait $!
  rm -rf store
}

mkdir -p s3/bench
MINIO_ROOT_USER=bench MINIO_ROOT_PASSWORD=bench-secret MINIO_BROWSER=off MINIO_UPDATE=off MINIO_CI_CD=on \
  "$minio" server --quiet --certs-dir certs --address "$s3" s3 &> minio.log &
await curl --fail --noproxy '*' "http://$s3/minio/health/cluster"
case $mode in
  on)
    compare "$@"
    echo "Uploaded: $(du -sh s3/bench | cut -f1)"
    ;;
  stalled)
    kill -STOP $!
    compare "$@"
    ;;
  restore)
    start_filled myelin "$backup" "${1:?the size in MiB}"
    myelin backup create bench > /dev/null
    time_restore Myelin myelin backup restore --backup bench
    rm -rf s3/bench
    start_filled nats-server 'max_memory_store: 0' "$1"
    nats --no-context --timeout 5m backup stream OBJ_bench snapshot --no-progress > /dev/null
    time_restore nats-server nats --no-context --timeout 30m backup restore stream snapshot --no-progress
    ;;
esac
