#!/usr/bin/env bash
# Builds kubenode, links the prebuilt Kubernetes programs next to it, and prints that directory.
# With --check it only tests whether that is possible, and prints the reason if it is not.
# With --kubenode-only it installs nothing, which is enough for `kubenode image`.
set -euo pipefail
cd "$(dirname "$0")"

mode=${1:-}
minor=1.34
packages=(kubernetes-{server,node,client}"=$minor.3" etcd=3.4.16 coredns=1.8.4)
programs=(kube-apiserver kube-controller-manager kube-scheduler kube-proxy kubelet kubectl etcd coredns)
cache=${XDG_CACHE_HOME:-$HOME/.cache}/myelin
prefix=$cache/conda/$(sha256sum <<< "${packages[*]}" | cut -c1-16)
installer=$(type -P micromamba || type -P mamba || type -P conda || true)

programs_on_path() {
  type -P "${programs[@]}" > /dev/null &&
    [[ $(kube-apiserver --version) == *" v$minor."* && $(kubelet --version) == *" v$minor."* ]]
}

link_programs() {
  local program path
  if ! programs_on_path; then
    if [ ! -e "$prefix/.complete" ]; then
      echo "Installing from conda-forge into $prefix (about 700 MB): ${packages[*]}" >&2
      rm -rf "$prefix"
      "$installer" create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge \
        "${packages[@]}" >&2
      touch "$prefix/.complete"
    fi
    PATH=$prefix/bin:$PATH
  fi
  for program in "${programs[@]}"; do
    path=$(realpath "$(type -P "$program")")
    [ "$path" -ef "$target/$program" ] || ln -sf "$path" "$target/$program"
  done
}

refuse() {
  echo "the local Kubernetes needs $1" >&2
  exit 1
}

[ "$(uname -s)" = Linux ] || refuse Linux
command -v go > /dev/null || refuse Go
[ "$mode" = --kubenode-only ] || [ -e "$prefix/.complete" ] || [ -n "$installer" ] || programs_on_path ||
  refuse "micromamba, mamba or conda, or else these on PATH (Kubernetes $minor): ${programs[*]}"
if [ "$mode" = --check ]; then exit; fi

mapfile -t sources < <(find . -type f ! -name '*_test.go' ! -path './newest/*' | LC_ALL=C sort)
hash=$( (go env GOVERSION GOARCH; sha256sum "${sources[@]}") | sha256sum | cut -c1-16)
target=$cache/kubenode/$hash
mkdir -p "$target"

# Concurrent runs wait for each other.
exec 9> "$cache/kubenode/.lock"
flock 9

[ "$mode" = --kubenode-only ] || link_programs

if [ ! -x "$target/kubenode" ]; then
  echo "Building kubenode" >&2
  CGO_ENABLED=0 go build -buildvcs=false -trimpath -ldflags '-s -w' -o "$target/pause" ./pause >&2
  CGO_ENABLED=0 go build -buildvcs=false -trimpath -ldflags '-s -w' -o "$target/kubenode.partial" . >&2
  mv "$target/kubenode.partial" "$target/kubenode"
fi
echo "$target"
