#!/usr/bin/env bash
# Checks that every alert links to its runbook, and that the runbook first says whether data is at risk.
set -euo pipefail
cd "$(dirname "$0")/../.."

alerts=charts/operator/files/alerts.yaml
page=docs/guides/runbooks.md
status=0
while read -r alert; do
  if ! grep -qx " *runbook: $page#${alert,,}" "$alerts"; then
    echo "$alerts: $alert lacks the annotation \"runbook: $page#${alert,,}\"" >&2
    status=1
  fi
  if [[ $(sed -n "/^### $alert\$/{n;n;p;}" "$page") != '**Data at risk: '* ]]; then
    echo "$page: add a section \"### $alert\" that starts with \"**Data at risk: \"" >&2
    status=1
  fi
done < <(sed -n 's/^ *- alert: //p' "$alerts")
exit $status
