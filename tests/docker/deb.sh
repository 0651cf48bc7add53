#!/usr/bin/env bash
# The Debian package and the cloud-init example, in a container that runs systemd and has no network.
#
#   tests/docker/deb.sh STATIC_BINARY
#
# Needs a Docker daemon. The checks are in deb-checks.sh, which runs inside the container.
set -euo pipefail

binary=$(realpath "${1:?a statically linked binary}")
cd "$(dirname "$0")/../.."
if ! docker info >/dev/null 2>&1; then
    echo "SKIPPED: no docker daemon"
    exit 0
fi

image=tradewind-systemd
if ! docker image inspect "$image" >/dev/null 2>&1; then
    tests/docker/base-images.sh
    DOCKER_BUILDKIT=0 docker build --quiet --network host --tag "$image" - <<IMAGE
FROM $(sed -n 's/^ARG BASE=//p' Dockerfile)
RUN apt-get -q update && DEBIAN_FRONTEND=noninteractive apt-get -qy install \\
        --no-install-recommends systemd cloud-init curl bash-completion
# The test runs the stages of cloud-init itself, and NoCloud reads only local files.
RUN echo 'datasource_list: [NoCloud]' >/etc/cloud/cloud.cfg.d/99-test.cfg && \\
    systemctl mask cloud-init-main cloud-init-local cloud-init-network cloud-init cloud-config cloud-final
IMAGE
fi

scratch=$(mktemp -d)
container=
finish() {
    [ -z "$container" ] || docker rm --force "$container" >/dev/null
    rm -rf "$scratch"
}
trap finish EXIT

export DEB_COMPRESSION_LEVEL=0
mv "$(DEB_VERSION=0.0.1 packaging/deb.sh "$binary" "$scratch")" "$scratch/old.deb"
mv "$(packaging/deb.sh "$binary" "$scratch")" "$scratch/new.deb"
cp docs/examples/cloud-init.yaml tests/docker/deb-checks.sh "$scratch"
chmod 755 "$scratch"

# systemd needs a cgroup hierarchy that it can write to. It passes credentials to services as mounts
# below /run, which must therefore propagate inside the container.
boot='umount -R /sys/fs/cgroup && mount -t cgroup2 none /sys/fs/cgroup &&
    mount --make-shared /run && exec /lib/systemd/systemd'
container=$(docker run --detach --network none --cgroupns private --cap-add SYS_ADMIN \
    --security-opt apparmor=unconfined --env container=docker --tmpfs /run:exec --tmpfs /run/lock \
    --volume "$scratch:/test:ro" "$image" sh -c "$boot")
docker exec "$container" /test/deb-checks.sh
