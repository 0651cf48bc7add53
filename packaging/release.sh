#!/usr/bin/env bash
# Makes the files of a release in dist/release/, and publishes them. The steps, in their order:
#
#   check TAG           fails unless the tag, Cargo.toml, the chart and the changelog agree
#   pack BINARY         the archive, the Debian package and the image for this machine's architecture
#   finish              adds the chart and SHA256SUMS, once the files of all architectures are there
#   push REPOSITORY     pushes the images as one multi-platform image; logs in if REGISTRY_USER and
#                       REGISTRY_PASSWORD are set
#   draft               uploads the files to a draft release on GitHub (needs gh)
set -euo pipefail

fail() {
    echo "release.sh: $*" >&2
    exit 1
}

repository=$(realpath "$(dirname "$0")/..")
out=$repository/dist/release
chart=$repository/packaging/helm/tradewind
version=$(sed -n '0,/^version = /s/^version = "\(.*\)"/\1/p' "$repository/Cargo.toml")

# The changelog's section for this version, without its heading.
notes() {
    awk -v version="$version" '/^## / { inside = ($2 == version); next } inside' \
        "$repository/CHANGELOG.md"
}

check() {
    [ "$1" = "v$version" ] || fail "the tag is $1, but Cargo.toml has $version; tag v$version"
    if ! grep -qxF "version: $version" "$chart/Chart.yaml" ||
        ! grep -qxF "appVersion: \"$version\"" "$chart/Chart.yaml"; then
        fail "set version and appVersion in $chart/Chart.yaml to $version"
    fi
    [ -n "$(notes)" ] || fail "add the section \"## $version - DATE\" to CHANGELOG.md"
}

pack() {
    local release name architecture
    name=tradewind-$version-linux-$(uname -m)
    read -r _ release <<<"$("$1" --version)"
    [ "${release%+*}" = "$version" ] || fail "$1 is version $release, not $version; build it again"
    # This step comes first, because it refuses a binary that is not static.
    "$repository/packaging/deb.sh" "$1" "$out"

    install -D -m 755 "$1" "$out/$name/tradewind"
    install -m 644 -t "$out/$name" "$repository"/{LICENSE,CHANGELOG.md}
    tar --owner 0 --group 0 --sort name --remove-files -C "$out" -czf "$out/$name.tar.gz" "$name"
    echo "$out/$name.tar.gz"

    architecture=$(dpkg --print-architecture)
    "$repository/packaging/image.sh" "$1" "tradewind:$version-$architecture"
    docker save "tradewind:$version-$architecture" |
        gzip >"$out/tradewind-$version-image-$architecture.tar.gz"
    echo "$out/tradewind-$version-image-$architecture.tar.gz"
}

finish() {
    cd "$out" 2>/dev/null || fail "$out is missing; run the step \`pack\` first"
    helm package "$chart" >/dev/null
    sha256sum tradewind-"$version"* tradewind_"${version/-/\~}"_*.deb | tee SHA256SUMS
}

push() {
    local archive architecture images=()
    if [ -n "${REGISTRY_USER:-}" ]; then
        docker login --username "$REGISTRY_USER" --password-stdin "${1%%/*}" <<<"${REGISTRY_PASSWORD:?}"
    fi
    for archive in "$out/tradewind-$version"-image-*.tar.gz; do
        [ -f "$archive" ] || fail "$out has no image; run the step \`pack\` first"
        architecture=$(basename "${archive##*-image-}" .tar.gz)
        docker load --quiet --input "$archive"
        docker tag "tradewind:$version-$architecture" "$1:$version-$architecture"
        docker push --quiet "$1:$version-$architecture"
        images+=("$1:$version-$architecture")
    done
    docker manifest create --amend "$1:$version" "${images[@]}"
    docker manifest push --purge "$1:$version"
}

draft() {
    [ -s "$out/SHA256SUMS" ] || fail "$out/SHA256SUMS is missing; run the step \`finish\` first"
    local files url
    mapfile -t files < <(awk -v out="$out" '{ print out "/" $2 }' "$out/SHA256SUMS")
    url=$(gh repo view --json url --jq .url)
    notes | sed "s|](docs/|]($url/blob/v$version/docs/|g" |
        gh release create "v$version" --draft --verify-tag --title "Tradewind $version" \
            --notes-file - "$out/SHA256SUMS" "${files[@]}"
}

case "${1:-}:$#" in
    check:2 | pack:2 | finish:1 | push:2 | draft:1) "$@" ;;
    *) fail "usage: packaging/release.sh check TAG | pack BINARY | finish | push REPOSITORY | draft" ;;
esac
