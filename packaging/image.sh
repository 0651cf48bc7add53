#!/usr/bin/env bash
# Builds the container image from a binary that exists already.
#
#   packaging/image.sh BINARY TAG
#
# A dynamically linked binary, such as a debug build for a test, takes its libraries along.
set -euo pipefail

[ $# = 2 ] || { echo "usage: packaging/image.sh BINARY TAG" >&2; exit 2; }
binary=$(realpath -e "$1")
cd "$(dirname "$0")/.."

umask 022
rm -rf dist/image
mkdir -p dist/image/root dist/image/user/data dist/image/user/run/tradewind
install -m 755 "$binary" dist/image/root/tradewind
strip dist/image/root/tradewind
{ ldd "$binary" 2>/dev/null || true; } | awk '{ for (i = 1; i <= NF; i++) if ($i ~ /^\//) print $i }' |
    xargs -r cp --dereference --parents --target-directory dist/image/root
# Docker 23 and later say on standard error that the classic builder is deprecated.
output=$(DOCKER_BUILDKIT=0 docker build --quiet --target prebuilt --tag "$2" . 2>&1) ||
    { echo "$output" >&2; exit 1; }
