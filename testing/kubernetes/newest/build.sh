#!/usr/bin/env bash
# Compiles the control plane that go.mod pins, once, and prints a directory with it, kubenode and kubectl.
# That kubenode can run only `kubenode apiserver`, which is all that the operator's tests need.
set -euo pipefail
cd "$(dirname "$0")"

base=$(../build.sh)
hash=$( (go env GOVERSION GOARCH; sha256sum go.mod go.sum build.sh) | sha256sum | cut -c1-16)
target=${XDG_CACHE_HOME:-$HOME/.cache}/myelin/kubernetes/$hash
mkdir -p "$target"

# Concurrent runs wait for each other.
exec 9> "$target/.lock"
flock 9

# Without these variables the API server reports v0.0.0, for which Helm refuses the charts.
version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
IFS=. read -r major minor _ <<< "${version#v}"
flags='-s -w'
for package in k8s.io/{component-base,client-go/pkg}/version; do
  flags+=" -X $package.gitVersion=$version -X $package.gitMajor=$major -X $package.gitMinor=$minor"
done

for package in $(go list -f '{{.ImportPath}}' tool); do
  name=${package%/server/v3}
  name=${name##*/}
  if [ ! -x "$target/$name" ]; then
    echo "Building $name" >&2
    CGO_ENABLED=0 go build -buildvcs=false -trimpath -ldflags "$flags" -o "$target/$name.partial" "$package" >&2
    mv "$target/$name.partial" "$target/$name"
  fi
done

# kubenode runs the programs beside its own file, so a link to it would not do.
cmp -s "$base/kubenode" "$target/kubenode" || cp --remove-destination "$base/kubenode" "$target/kubenode"
ln -sf "$base/kubectl" "$target/kubectl"
echo "$target"
