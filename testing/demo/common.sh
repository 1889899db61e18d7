# Settings and functions shared by run.sh and remove.sh.
# shellcheck shell=bash disable=SC2034 # the variables are used by those scripts

state=${DEMO_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/myelin/demo}
context=${CONTEXT:-}
operator_namespace=myelin-system
manifests=docs/examples/manifests

step() {
  printf '\n[%3d s] %s\n' "$SECONDS" "$1"
}

fail() {
  echo "$1" >&2
  exit 1
}

# Sets the kubectl and helm commands. With CONTEXT, programs on PATH are preferred.
prepare_programs() {
  if [ -n "$context" ]; then
    type -P kubectl > /dev/null || PATH=$(testing/kubernetes/build.sh):$PATH
    type -P helm > /dev/null || PATH=$(testing/tools/build.sh):$PATH
    kubectl=(kubectl --context "$context")
    helm=(helm --kube-context "$context")
    return
  fi
  kubenode_directory=$(testing/kubernetes/build.sh)
  tools_directory=$(testing/tools/build.sh)
  kubenode=$kubenode_directory/kubenode
  kubectl=("$kubenode_directory/kubectl")
  helm=("$tools_directory/helm")
  export KUBECONFIG=$state/kubeconfig
}
