#!/usr/bin/env bash
# Runs the quick Rust tests and then the slow ones, which `cargo test` ignores. Needs etcd and etcdctl.
#
#   tests/all.sh          the quick and the slow tests
#   tests/all.sh --slow   only the slow tests
#
# Tests whose names begin with `nightly_` are left to `.ci/nightly slow`.
set -euo pipefail
cd "$(dirname "$0")/.."

case "$*" in
    "") cargo test --locked --no-fail-fast ;;
    --slow) ;;
    *) echo "usage: tests/all.sh [--slow]" >&2 && exit 2 ;;
esac
cargo test --locked --no-fail-fast --tests -- --ignored --skip nightly_
