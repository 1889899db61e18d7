#!/usr/bin/env bash
# Runs a script of package.json, after installing the pinned packages if they have changed.
#
#   npm.sh lint | format | test | scale | screenshots [DIRECTORY]
set -euo pipefail
cd "$(dirname "$0")"

# The lint and the tests can start at the same time.
(
  flock 9
  cmp --silent package-lock.json node_modules/installed.json && exit
  npm ci --ignore-scripts --no-audit --no-fund
  cp package-lock.json node_modules/installed.json
) 9< package.json

exec npm run --silent "${1:?name a script of package.json}" -- "${@:2}"
