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

(cd "$scratch/clone" && cargo package --locked --workspace --no-verify --target-dir "$scratch/packaged")
# The unpacked crates take the place of a registry. The workspace's lock file names them by path, too.
mkdir "$scratch/crates"
patches=()
for archive in "$scratch"/packaged/package/*.crate; do
    name=$(basename "$archive" "-$version.crate")
    case $name in tradewind-sim | tradewind-test-support) continue ;; esac
    tar -C "$scratch/crates" -xf "$archive"
    [ "$name" = tradewind ] ||
        patches+=(--config "patch.crates-io.$name.path='$scratch/crates/$name-$version'")
done
cp "$scratch/clone/Cargo.lock" "$scratch/crates/tradewind-$version"
rm -r "$scratch/crates/tradewind-$version/.cargo"
install package --path "crates/tradewind-$version" "${patches[@]}" "$@"
install git --git "file://$scratch/clone" tradewind "$@"

# The binaries must need neither their sources nor their build directory.
rm -rf "$scratch/crates" "$scratch/clone" "$scratch/build"
tests/readme.sh tour "$scratch/package/bin/tradewind"
tests/readme.sh tour "$scratch/git/bin/tradewind"
