#!/usr/bin/env bash
# Makes the files of a release as the workflow does, and uses each as someone who downloads it would.
#
#   tests/docker/release.sh STATIC_BINARY
#
# Needs a Docker daemon and helm. It publishes nothing. deb.sh tests the package in depth.
set -euo pipefail

binary=$(realpath "${1:?a statically linked binary}")
cd "$(dirname "$0")/../.."
fail() {
    echo "FAILED: $*" >&2
    exit 1
}
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

expected=$("$binary" --version)
version=${expected#tradewind }
version=${version%+*}
packaging/release.sh check "v$version"
! packaging/release.sh check v0.0.0 2>/dev/null || fail "a tag of another version is accepted"

rm -rf dist/release
packaging/release.sh pack "$binary"
packaging/release.sh finish
cd dist/release
sha256sum --check --strict SHA256SUMS
[ "$(wc -l <SHA256SUMS)" = 4 ] || fail "a release has an archive, a package, an image and a chart"

tar -C "$scratch" --strip-components 1 -xf "tradewind-$version-linux-$(uname -m).tar.gz"
[ "$("$scratch/tradewind" --version)" = "$expected" ] || fail "the archive has another binary"

dpkg-deb --extract tradewind_*.deb "$scratch/deb"
[ "$("$scratch/deb/usr/bin/tradewind" --version)" = "$expected" ] || fail "the package has another binary"

image=tradewind:$version-$(dpkg --print-architecture)
docker rmi "$image" >/dev/null
docker load --quiet --input "tradewind-$version"-image-*.tar.gz
[ "$(docker run --rm --network none "$image" --version)" = "$expected" ] || fail "the image has another binary"

helm show chart "tradewind-$version.tgz" | grep -xF "appVersion: $version" || fail "the chart has another version"
echo "release: all files work"
