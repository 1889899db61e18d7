#!/usr/bin/env bash
# Installs the operator and a three-server JetStream cluster, powers off a stream leader's node while publishing,
# checks that every message is stored, and scales workers by their backlog. In your own cluster it deletes the pod instead.
#
# CONTEXT=name             use this kubectl context instead of the local Kubernetes, with these images:
# IMAGE_BROKER=name:tag    the broker
# IMAGE_OPERATOR=name:tag  the operator
# IMAGE_NATS=name:tag      optional: an image with the nats CLI, for the client pod
# PROFILE=release          build optimised binaries (default: dev)
# BINARIES=directory       use these binaries instead of building
set -euo pipefail
cd "$(dirname "$0")/../.."
. testing/demo/common.sh

worker_image=$(sed -n 's/^ *image: //p' "$manifests/autoscaler.yaml")
nodes=(node-1 node-2 node-3)
# The node of the control plane, which also runs the operator and the client. Empty in another context.
first_node=
orders=200
batch_size=25
wait_seconds_max=240

announce() {
  [ "$(id -u)" = 0 ] ||
    fail "The local Kubernetes needs root. Without root, try make run, or make demo CONTEXT=<kubectl context>."
  testing/kubernetes/build.sh --check
  cat << TEXT
The demo runs a local Kubernetes in private namespaces. It first installs what is missing of:
  - Kubernetes, etcd, CoreDNS and Helm from conda-forge, into ${XDG_CACHE_HOME:-$HOME/.cache}/myelin
  - nats, nsc and nats-server, built with Go, into the same directory
  - containerd, runc, iptables, conntrack and containernetworking-plugins, with apt-get
TEXT
}

start_local_kubernetes() {
  step "Building the images"
  images=${CARGO_TARGET_DIR:-target}/images
  if [ -n "${BINARIES:-}" ]; then
    testing/packaging/images.sh "$BINARIES" "$images" dev
  else
    make --no-print-directory image PROFILE="${PROFILE:-dev}"
  fi
  step "Starting a local Kubernetes with three nodes for the servers"
  "$kubenode" up -dir "$state"
  for node in "${nodes[@]}"; do
    "$kubenode" node -dir "$state" start "$node" "topology.kubernetes.io/zone=zone-${node#node-}"
  done
  first_node=node
  "${kubectl[@]}" taint node $first_node node-role.kubernetes.io/control-plane:NoSchedule --overwrite > /dev/null
  step "Loading the images"
  "$kubenode" load-image -dir "$state" "$images"/{broker,operator,nats}.tar > /dev/null
  image_broker=$(tag_by_content broker)
  image_operator=$(tag_by_content operator)
  image_nats=$worker_image
}

# Gives a loaded image a tag that changes with its content, so that a second run of changed code updates the pods.
tag_by_content() {
  local name=myelin/$1 sum tag node
  sum=$(sha256sum "$images/$1.tar")
  tag=(ctr --address /run/containerd/containerd.sock --namespace k8s.io
    images tag --force "docker.io/$name:dev" "docker.io/$name:dev-${sum:0:12}")
  "$kubenode" exec -dir "$state" "${tag[@]}" > /dev/null
  for node in "${nodes[@]}"; do "$kubenode" node -dir "$state" exec "$node" "${tag[@]}" > /dev/null; done
  echo "$name:dev-${sum:0:12}"
}

use_context() {
  : "${IMAGE_BROKER:?set it to an image that your cluster can pull; see docs/testing.md}"
  : "${IMAGE_OPERATOR:?set it to an image that your cluster can pull; see docs/testing.md}"
  image_broker=$IMAGE_BROKER
  image_operator=$IMAGE_OPERATOR
  image_nats=${IMAGE_NATS:-$worker_image}
}

install_operator() {
  "${helm[@]}" upgrade --install myelin-crds charts/operator-crds --namespace "$operator_namespace" --create-namespace --wait > /dev/null
  "${helm[@]}" upgrade --install myelin charts/operator --namespace "$operator_namespace" --wait --timeout 3m \
    --set crds.install=false \
    ${first_node:+--set "nodeSelector.kubernetes\.io/hostname=$first_node,tolerations[0].operator=Exists"} \
    --set image.repository="${image_operator%:*}" --set image.tag="${image_operator##*:}" \
    --set defaults.natsImage="$image_broker" > /dev/null
  "${kubectl[@]}" --namespace "$operator_namespace" get deployments
}

# Starts a pod to run the nats CLI in. An idle subscription keeps it alive.
start_client() {
  "${kubectl[@]}" delete pod demo-client --ignore-not-found --wait > /dev/null
  "${kubectl[@]}" create -f - > /dev/null << POD
apiVersion: v1
kind: Pod
metadata: {name: demo-client, labels: {app: myelin-demo}}
spec:
  nodeName: "$first_node"
  terminationGracePeriodSeconds: 0
  containers:
  - name: nats
    image: $image_nats
    imagePullPolicy: IfNotPresent
    command: [nats, subscribe, demo.idle]
    env:
    - {name: NATS_URL, value: "nats://demo:4222"}
    - {name: NATS_USER, value: app}
    - {name: NATS_PASSWORD, valueFrom: {secretKeyRef: {name: demo-users, key: app}}}
POD
  "${kubectl[@]}" wait pod/demo-client --for=condition=Ready --timeout=3m > /dev/null
}

# Runs the nats CLI. Like an application, it repeats a request that fails during a failover.
nats() {
  local output deadline=$((SECONDS + 60))
  until output=$("${kubectl[@]}" exec demo-client -- nats "$@" 2>&1); do
    [ $SECONDS -lt $deadline ] || fail "nats $1 keeps failing: $output"
    sleep 0.5
  done
  echo "$output"
}

# publish SUBJECT COUNT: waits for each ack. Message ids keep a repeated publish from being stored twice.
publish() {
  nats publish --jetstream "$1" "message {{Count}}" --count "$2" \
    --header "Nats-Msg-Id:$(date +%s)-$RANDOM-{{Count}}" > /dev/null
}

# Prints one field of the info of the stream "events".
stream_field() {
  nats stream info events --json | sed -n "s/^ *\"$1\": \"\{0,1\}\([^\",]*\).*/\1/p"
}

# Prints the UID of a pod and whether it is ready.
pod_state() {
  "${kubectl[@]}" get pod "$1" --ignore-not-found \
    --output=jsonpath='{.metadata.uid} {.status.containerStatuses[0].ready}'
}

# Publishes a batch, and adds it to the caller's `acknowledged`.
publish_events() {
  publish events.demo $batch_size
  acknowledged=$((acknowledged + batch_size))
  if [ $((acknowledged % 100)) = 0 ]; then
    echo "  $acknowledged messages acknowledged; leader: $(stream_field leader)"
  fi
}

delete_pod_while_publishing() {
  local old new deadline=$((SECONDS + wait_seconds_max))
  old=$(pod_state "$1")
  "${kubectl[@]}" delete pod "$1" --wait=false
  until new=$(pod_state "$1") && [[ $new == *true && ${new% *} != "${old% *}" ]]; do
    [ $SECONDS -lt $deadline ] || fail "The pod $1 was not replaced within $wait_seconds_max s."
    publish_events
  done
}

kill_node_while_publishing() {
  local node killing
  node=$("${kubectl[@]}" get pod "$1" --output=jsonpath='{.spec.nodeName}')
  echo "Powering off $node, which runs $1."
  "$kubenode" node -dir "$state" kill "$node" &
  killing=$!
  for _ in {1..11}; do publish_events; done
  wait $killing
  "${kubectl[@]}" wait natscluster/demo --for=condition=Ready=false --timeout=${wait_seconds_max}s > /dev/null
  "${kubectl[@]}" get natscluster demo
  echo "Starting $node again."
  "$kubenode" node -dir "$state" start "$node" > /dev/null
  "${kubectl[@]}" wait natscluster/demo --for=condition=Ready --timeout=${wait_seconds_max}s > /dev/null
}

lose_leader_while_publishing() {
  local leader before stored acknowledged=0
  before=$(stream_field messages)
  publish_events
  leader=$(stream_field leader)
  echo "The stream \"events\" has three replicas. Its leader is $leader."
  if [ -n "$context" ]; then delete_pod_while_publishing "$leader"; else kill_node_while_publishing "$leader"; fi
  stored=$(($(stream_field messages) - before))
  echo "$leader is back, and the leader is $(stream_field leader)."
  echo "Messages acknowledged: $acknowledged. Messages stored: $stored."
  [ $stored = $acknowledged ] || fail "The stream does not match the acknowledgements."
  nats stream report
}

# Prints the number of workers whenever it changes, until it has scaled up and back to zero.
scale_workers() {
  local started numbers previous="" most=0 replicas desired
  # On a slow machine, one worker would keep up with the publisher and no backlog would form.
  "${kubectl[@]}" patch natsautoscaler orders-worker --type=merge \
    --patch='{"spec": {"paused": true, "pausedReplicas": 0}}' > /dev/null
  "${kubectl[@]}" wait natsautoscaler/orders-worker --timeout=${wait_seconds_max}s \
    --for=jsonpath='{.status.conditions[?(@.type=="Ready")].reason}'=Paused > /dev/null
  publish orders.new $orders
  "${kubectl[@]}" patch natsautoscaler orders-worker --type=merge \
    --patch='{"spec": {"paused": null, "pausedReplicas": null}}' > /dev/null
  started=$SECONDS
  while [ $((SECONDS - started)) -lt "$wait_seconds_max" ]; do
    numbers=$("${kubectl[@]}" get natsautoscaler orders-worker \
      --output=jsonpath='{.status.currentReplicas} {.status.desiredReplicas}')
    read -r replicas desired <<< "$numbers"
    if [ "$numbers" != "$previous" ]; then
      printf '  after %3d s: %d workers, %d desired\n' $((SECONDS - started)) "$replicas" "$desired"
    fi
    previous=$numbers
    if [ "$replicas" -gt "$most" ]; then most=$replicas; fi
    if [ "$most" -gt 1 ] && [ "$replicas" = 0 ]; then
      echo "Up to $most workers processed $orders orders, and scaled to zero after $((SECONDS - started)) s"
      return
    fi
    sleep 1
  done
  echo "The workers did not scale up and down within $wait_seconds_max s" >&2
  "${kubectl[@]}" describe natsautoscaler orders-worker >&2
  return 1
}

explain() {
  local console="http://localhost:8080/console/ (user app, password change-me-please)"
  step "Done. The cluster keeps running."
  if [ -n "$context" ]; then
    echo "Look around:   kubectl --context $context get nats,pods"
    echo "Web console:   kubectl --context $context port-forward pod/demo-0 8080 &"
    echo "               $console"
    echo "Remove it:     make demo-down CONTEXT=$context"
    return
  fi
  echo "Look around:   export KUBECONFIG=$KUBECONFIG"
  echo "               ${kubectl[*]} get nats,pods"
  echo "Use it:        ${kubectl[*]} port-forward service/demo 4222 &"
  echo "               $tools_directory/nats --server nats://app:change-me-please@127.0.0.1:4222 sub '>'"
  echo "Web console:   ${kubectl[*]} port-forward pod/demo-0 8080 &"
  echo "               $console"
  echo "Remove it:     make demo-down"
}

if [ -n "$context" ]; then use_context; else announce; fi
step "Preparing the tools"
prepare_programs
if [ -z "$context" ]; then start_local_kubernetes; fi
step "Installing the operator"
install_operator
step "Applying $manifests: three servers, streams, buckets and workers"
"${kubectl[@]}" apply -f "$manifests"
"${kubectl[@]}" wait natscluster/demo --for=condition=Ready --timeout=5m
"${kubectl[@]}" wait streams,consumers,keyvalues,objectstores,natsautoscalers --all --for=condition=Ready --timeout=2m
"${kubectl[@]}" get natsclusters,streams,consumers,keyvalues,objectstores
step "Losing the stream's leader while publishing"
start_client
lose_leader_while_publishing
step "Publishing $orders orders; the autoscaler starts workers for the backlog"
scale_workers
"${kubectl[@]}" delete pod demo-client --wait=false > /dev/null
explain
