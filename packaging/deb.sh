#!/usr/bin/env bash
# Builds a Debian package from a statically linked binary, and prints the path of the package.
#
#   packaging/deb.sh BINARY [DIRECTORY]       the default directory is dist/
#   packaging/deb.sh "$(packaging/pgo.sh)"    the package of a release
#
# The package has the binary's version, unless DEB_VERSION sets another. The binary must run on this
# machine, because it prints its version and the completion scripts.
set -euo pipefail

fail() {
    echo "deb.sh: $*" >&2
    exit 1
}

[ $# = 1 ] || [ $# = 2 ] || fail "usage: packaging/deb.sh BINARY [DIRECTORY]"
repository=$(realpath "$(dirname "$0")/..")
binary=$(realpath "$1")
directory=${2:-$repository/dist}

if [ ! -f "$binary" ] || [ ! -x "$binary" ]; then
    fail "$1 is not an executable file"
fi
command -v dpkg-deb >/dev/null || fail "dpkg-deb is missing; install the package dpkg"
if [[ $(ldd "$binary" 2>&1) == *'=>'* ]]; then
    fail "$1 needs shared libraries, so the package would depend on one distribution.
Build it with packaging/pgo.sh."
fi

read -r _ program_version _ <<<"$("$binary" --version)"
program_version=${program_version%+*}
# In Debian's order, 1.0.0~rc.1 comes before 1.0.0.
version=${DEB_VERSION:-${program_version/-/\~}}
architecture=$(dpkg --print-architecture)

umask 022
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"

install -D -m 755 "$binary" "$root/usr/bin/tradewind"
install -D -m 644 "$repository/LICENSE" "$root/usr/share/doc/tradewind/copyright"
# The settings in this directory can contain tokens.
install -d -m 755 "$root/etc"
install -d -m 700 "$root/etc/tradewind"

mkdir -p "$root/usr/lib/systemd/system"
for unit in "$repository"/docs/examples/tradewind*.{service,socket}; do
    sed 's|/usr/local/bin/|/usr/bin/|g' "$unit" >"$root/usr/lib/systemd/system/${unit##*/}"
done

completion() {
    "$binary" completion "$1" | install -D -m 644 /dev/stdin "$root/usr/share/$2"
}
completion bash bash-completion/completions/tradewind
completion zsh zsh/vendor-completions/_tradewind
completion fish fish/vendor_completions.d/tradewind.fish

size_kib=$(du -sk --apparent-size "$root" | cut -f1)
install -D -m 755 -t "$root/DEBIAN" "$repository"/packaging/deb/*
(cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
cat >"$root/DEBIAN/control" <<CONTROL
Package: tradewind
Version: $version
Architecture: $architecture
Maintainer: The Tradewind authors
Installed-Size: $size_kib
Recommends: ca-certificates
Section: web
Priority: optional
Description: global, distributed HTTP proxy
 Tradewind sends each request to the nearest healthy target, and keeps working
 when its control plane is gone. This package contains the node, the
 orchestrator, the commands and their systemd units. It starts no service.
CONTROL

mkdir -p "$directory"
package=$directory/tradewind_${version}_$architecture.deb
# xz, because dpkg before Debian 12 cannot read zstd.
dpkg-deb --root-owner-group -Zxz -z"${DEB_COMPRESSION_LEVEL:-6}" --build "$root" "$package" >/dev/null
echo "$package"
