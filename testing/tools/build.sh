#!/usr/bin/env bash
# Builds the programs that go.mod pins as tools, once per state of it, links Helm 4 next to them, and prints that directory.
set -euo pipefail
cd "$(dirname "$0")"

helm_version=4.2.0

# Prints the path of Helm 4: the one on PATH, or else that of conda-forge.
find_helm() (
  if [[ $(helm version --short 2> /dev/null) != v4.* ]]; then
    long=
    # shellcheck source=testing/install.sh
    . ../install.sh
    from_conda kubernetes-helm=$helm_version helm >&2 || exit
  fi
  realpath "$(type -P helm)"
)

# Most callers need no Helm, so its absence is an error only for those that run it.
link_helm() {
  local path
  rm -f "$target/helm"
  if path=$(find_helm); then
    ln -s "$path" "$target/helm"
    return
  fi
  cat > "$target/helm" << SCRIPT
#!/bin/sh
echo "Helm 4 is needed: put it on PATH, or install micromamba, mamba or conda, with which it is fetched" >&2
exit 1
SCRIPT
  chmod +x "$target/helm"
}

hash=$( (go env GOVERSION GOARCH; sha256sum go.mod go.sum build.sh) | sha256sum | cut -c1-16)
target=${XDG_CACHE_HOME:-$HOME/.cache}/myelin/tools/$hash
mkdir -p "$target"

# Two builds of the same state wait for each other instead of doing the work twice.
exec 9>"$target/.lock"
flock 9
# The tag leaves out nats-server's test instrumentation, as its own releases do.
for package in $(go list -f '{{.ImportPath}}' tool); do
  name=${package%/v[0-9]*}
  name=${name##*/}
  if [ ! -x "$target/$name" ]; then
    echo "building $name" >&2
    CGO_ENABLED=0 go build -trimpath -tags no_antithesis_sdk -ldflags '-s -w' -o "$target/$name.partial" "$package" >&2
    mv "$target/$name.partial" "$target/$name"
  fi
done
if [ ! -L "$target/helm" ] || [ ! -x "$target/helm" ]; then link_helm; fi
echo "$target"
