#!/usr/bin/env bash
# Writes broker.tar, broker-root.tar, operator.tar and nats.tar without a container engine. The layout matches the
# Dockerfile.
#
#   images.sh BINARY_DIRECTORY OUTPUT_DIRECTORY TAG
set -euo pipefail
[ $# = 3 ] || { echo "usage: $0 BINARY_DIRECTORY OUTPUT_DIRECTORY TAG" >&2; exit 2; }
binaries=$(realpath "$1") output=$(realpath -m "$2") tag=$3
cd "$(dirname "$0")/../.."

kubenode=$(testing/kubernetes/build.sh --kubenode-only)/kubenode
tools=$(testing/tools/build.sh)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# Prints the CA roots for the images. Debian's Mozilla set comes first, because the system bundle also holds
# the private CAs of the build machine.
ca_roots() {
  if [ -n "${CA_BUNDLE:-}" ]; then
    cat "$CA_BUNDLE"
  elif [ -d /usr/share/ca-certificates/mozilla ]; then
    awk 1 /usr/share/ca-certificates/mozilla/*.crt
  elif ! cat /etc/ssl/certs/ca-certificates.crt 2> /dev/null && ! cat /etc/ssl/cert.pem 2> /dev/null; then
    echo "no CA roots found; install ca-certificates or set CA_BUNDLE to a PEM file" >&2
    return 1
  fi
}

# write_image NAME PROGRAM [FLAG...]: a dynamically linked program gets its shared libraries too.
write_image() {
  local archive=$output/$1.tar program=$2 libraries bytes
  strip --strip-debug -o "$scratch/$program" "$binaries/$program"
  mapfile -t libraries < <(ldd "$scratch/$program" 2> /dev/null | grep -o '/[^ ]*' | sed 's/.*/&=&/')
  # The loader finds a library outside its default directories only through this index.
  if [ ${#libraries[@]} -gt 0 ] && [ -e /etc/ld.so.cache ]; then libraries+=(/etc/ld.so.cache=/etc/ld.so.cache); fi
  "$kubenode" image -output "$archive" -name "myelin/$1:$tag" -env PATH=/usr/local/bin:/ "${@:3}" \
    "$scratch/$program=/$program" "$scratch/roots=/etc/ssl/certs/ca-certificates.crt" \
    LICENSE=/licenses/LICENSE "$scratch/licenses=/licenses/THIRD-PARTY-LICENSES" "${libraries[@]}"
  bytes=$(stat -c %s "$archive")
  echo "$archive: myelin/$1:$tag, $((bytes / 1000000)) MB"
}

mkdir -p "$output"
ca_roots > "$scratch/roots"
testing/packaging/licenses.sh > "$scratch/licenses"
broker=(-writable /tmp -writable /data -arg=-m -arg=8222
  -link /myelin=/usr/local/bin/nats-server -link /myelin=/nats-server)
write_image broker myelin "${broker[@]}"
write_image broker-root myelin "${broker[@]}" -user 0:0
write_image operator myelin-operator
# The local Kubernetes has no registry, so it gets a stand-in for the CLI image that the examples use.
"$kubenode" image -output "$output/nats.tar" -env PATH=/,HOME=/,USER=nats \
  -name "$(sed -n 's/^ *image: //p' docs/examples/manifests/autoscaler.yaml)" "$tools/nats=/nats"
