#!/usr/bin/env bash
# Installs the program outside the checkout, from `cargo package` and from a git URL, and runs the
# demo's tour with each binary. It tests the last commit, with the compiler that is on the PATH.
#
#   tests/system/install.sh [CARGO_INSTALL_FLAG…]      the default is --debug, which builds quickest
set -euo pipefail
cd "$(dirname "$0")/../.."
[ $# != 0 ] || set -- --debug

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
git clone --quiet . "$scratch/clone"
version=$(cargo pkgid --manifest-path "$scratch/clone/Cargo.toml" | sed 's/.*[#@]//')
rustc --version

# install NAME SOURCE…: the builds share their dependencies. A setting in .cargo/config.toml that only
# a checkout has does not apply here.
install() {
    (cd "$scratch" && cargo install --locked --root "$1" --target-dir build "${@:2}")
    [ "$(ls "$scratch/$1/bin")" = tradewind ] || { echo "install: $1 has other programs" >&2; exit 1; }
    "$scratch/$1/bin/tradewind" --version | grep -F "tradewind $version"
}

(cd "$scratch/clone" && cargo package --locked --no-verify --target-dir "$scratch/packaged")
tar -C "$scratch" -xf "$scratch/packaged/package/tradewind-$version.crate"
rm -r "$scratch/tradewind-$version/.cargo"
install package --path "tradewind-$version" "$@"
install git --git "file://$scratch/clone" tradewind "$@"

# The binaries must need neither their sources nor their build directory.
rm -rf "$scratch/tradewind-$version" "$scratch/clone" "$scratch/build"
tests/readme.sh tour "$scratch/package/bin/tradewind"
tests/readme.sh tour "$scratch/git/bin/tradewind"
