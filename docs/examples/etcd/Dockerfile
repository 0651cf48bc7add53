# etcd from Debian's packages, for docs/examples/ha.yml.
ARG BASE=debian:trixie-slim
FROM ${BASE}
RUN apt-get update && apt-get install -y --no-install-recommends etcd-server && \
    rm -rf /var/lib/apt/lists/*
EXPOSE 2379 2380
ENTRYPOINT ["/usr/bin/etcd"]
