#!/usr/bin/env bash
# Checks that a finding of Clippy fails the build command in the arguments, also once Cargo has cached the build.
# Without this, a setting that replaces .cargo/rustc-wrapper.sh would silently end all Rust lints.
set -euo pipefail
cd "$(dirname "$0")/../.."

package=$(mktemp -d)
trap 'rm -rf "$package"' EXIT
mkdir "$package/src"
printf '[package]\nname = "finding"\nedition = "2024"\n' > "$package/Cargo.toml"
echo 'pub fn one() -> u8 { return 1; }' > "$package/src/lib.rs"
for build in first cached; do
  if output=$("$@" --manifest-path "$package/Cargo.toml" --target-dir "$package/target" 2>&1) ||
    [[ $output != *needless_return* ]]; then
    printf '%s\n' "$output" "A finding of Clippy does not fail the $build build; unset RUSTC_WORKSPACE_WRAPPER" >&2
    exit 1
  fi
done
