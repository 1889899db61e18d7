#!/usr/bin/env bash
# Removes the demo: the whole one-node Kubernetes, or the demo's resources in the context CONTEXT.
set -euo pipefail
cd "$(dirname "$0")/../.."
. testing/demo/common.sh

prepare_programs
if [ -z "$context" ]; then
  "$kubenode" down -dir "$state"
  exit
fi
step "Removing clusters, streams and workers"
"${kubectl[@]}" delete pod --selector app=myelin-demo --ignore-not-found
# Without the CRDs there is nothing to delete.
if "${kubectl[@]}" get crd natsclusters.myelin.dev > /dev/null 2>&1; then
  "${kubectl[@]}" delete -f "$manifests" --ignore-not-found --wait
fi
# PVCs outlive their NatsCluster.
"${kubectl[@]}" delete persistentvolumeclaim --ignore-not-found \
  --selector app.kubernetes.io/managed-by=myelin-operator,app.kubernetes.io/instance=demo
step "Removing the operator"
for release in myelin myelin-crds; do
  "${helm[@]}" uninstall "$release" --namespace "$operator_namespace" --ignore-not-found --wait
done
# Helm keeps the CRDs. Deleting a CRD deletes its resources, so only unused ones are deleted here.
for kind in nats{clusters,autoscalers,accounts,users}.myelin.dev {streams,consumers,keyvalues,objectstores,accounts}.jetstream.nats.io; do
  others=$("${kubectl[@]}" get "$kind" --all-namespaces --output=name --ignore-not-found 2> /dev/null || true)
  if [ -n "$others" ]; then
    echo "Keeping the CRD $kind: it has resources that the demo did not create"
  else
    "${kubectl[@]}" delete crd "$kind" --ignore-not-found
  fi
done
"${kubectl[@]}" delete namespace "$operator_namespace" --ignore-not-found
