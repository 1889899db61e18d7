#!/usr/bin/env bash
# Checks the compose file and the systemd unit, each with its own tool. Neither needs a daemon.
set -euo pipefail
cd "$(dirname "$0")/../../docs/examples"

docker-compose --file compose.yaml config --quiet

scratch=$(mktemp -d)
trap 'rm -r "$scratch"' EXIT
# The program has to exist. Without --recursive-errors, an unknown setting or a bad value is only a warning.
sed 's#=/usr/local/bin/myelin #=/bin/true #' myelin.service > "$scratch/myelin.service"
systemd-analyze verify --recursive-errors=no "$scratch/myelin.service"
