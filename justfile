# The commands for tests and benchmarks. `just` lists them.

set positional-arguments

binary := "target/release/tradewind"

[private]
list:
    @{{ just_executable() }} --list --unsorted

# Formatting, Clippy, the linters for scripts and the quick tests
[group('checks')]
check: lint test

# Formatting, Clippy, rustdoc, ruff, mypy, shellcheck and Biome
[group('checks')]
lint:
    cargo fmt --check
    cargo clippy --all-targets --all-features -- -D warnings
    RUSTDOCFLAGS="-D warnings" cargo doc --no-deps
    .ci/lint

# The quick unit tests, integration tests and simulations; `just test -p tradewind-proxy` tests one crate
[group('checks')]
test *arguments:
    cargo test "$@"

# The quick and the slow tests (needs etcd and etcdctl)
[group('checks')]
test-all:
    tests/all.sh

# The ignored tests at their full sizes, including the nightly ones (needs etcd and etcdctl)
[group('checks')]
slow *filter:
    cargo test --release --tests -- --ignored "$@"

# Runs the fuzz targets, all or the named ones (needs a C++ compiler)
[group('checks')]
fuzz seconds="300" *targets:
    fuzz/run "$@"

# Everything that a change must pass; installs missing tools as root
[group('checks')]
ci:
    .ci/run

# What takes too long for each change, all or the named steps; installs missing tools as root
[group('checks')]
nightly *steps:
    .ci/nightly "$@"

# The tour in docs/start/demo.md
[group('system tests')]
tour:
    tests/readme.sh tour

# curl, h2load, wrk, grpcio, Chromium and more (the script says how to install them)
[group('system tests')]
clients *names: release
    PATH="$PWD/target/venv/bin:$PATH" tests/system/clients/run.py {{ binary }} "$@"

# A gRPC client that uses only reflection (needs grpcio and grpcio-reflection)
[group('system tests')]
reflection: release
    PATH="$PWD/target/venv/bin:$PATH" python3 tests/system/reflection.py {{ binary }}

# `sync kubernetes` with a real API server (needs etcd, kube-apiserver and kubectl)
[group('system tests')]
kubernetes: release
    tests/system/kubernetes.sh {{ binary }}

# The Helm chart with a real kubelet (needs root and the tools that tests/system/helm_cluster.py lists)
[group('system tests')]
helm: release
    tests/system/helm.py {{ binary }}

# Generated configurations in real Traefik and, imported, in a node (needs traefik)
[group('system tests')]
traefik count="200" *seed: release
    tests/system/traefik_differential.py {{ binary }} "$@"

# The public suite of HTTP cache tests, from a checkout of http-tests/cache-tests (needs Node)
[group('system tests')]
cache-tests suite: release
    tests/system/cache_tests.py "$1" {{ binary }}

# A thousand nodes of a group come and go; `--help` lists the options
[group('system tests')]
groups *arguments: release
    tests/system/groups.py {{ binary }} "$@"

# A fleet in two regions, set up as in docs/start/fleet.md (needs pebble)
[group('system tests in network namespaces, as root')]
machines: release
    tests/system/netns/machines.py {{ binary }}

# No token and no rule crosses a link in clear text (needs tcpdump)
[group('system tests in network namespaces, as root')]
hosts: release
    tests/system/netns/hosts.sh {{ binary }}

# docs/start/one-proxy.md on two machines (needs pebble)
[group('system tests in network namespaces, as root')]
serve: release
    tests/system/netns/serve.py {{ binary }}

# Several orchestrators while processes and links fail (needs etcd)
[group('system tests in network namespaces, as root')]
etcd seconds="60" *seed: release
    tests/system/netns/etcd.py {{ binary }} "$@"

# Changing and recovering the control plane as in docs/operate (needs etcd and etcdctl)
[group('system tests in network namespaces, as root')]
procedures: release
    tests/system/netns/procedures.py {{ binary }}

# Relays between three regions; `--measure` makes it a benchmark (needs ethtool)
[group('system tests in network namespaces, as root')]
relays *arguments: release
    tests/system/netns/relays.py {{ binary }} "$@"

# Random faults between nodes and targets, such as `just drills 1-30` (needs nft, HAProxy and grpcio)
[group('system tests in network namespaces, as root')]
drills +seeds: release
    tests/system/netns/drills/run.py {{ binary }} "$@"

# The recipes of docs/guides/bring-clients.md (needs gdnsd, PowerDNS, unbound, BIRD and HAProxy)
[group('system tests in network namespaces, as root')]
arrival *parts: release
    tests/system/netns/arrival/run.py {{ binary }} "$@"

# All features and procedures in one fleet under mixed traffic (needs etcd, pebble, gdnsd and unbound)
[group('system tests in network namespaces, as root')]
whole-fleet *arguments: release
    tests/system/netns/whole_fleet/run.py {{ binary }} "$@"

# A fleet of commit 870e675 is upgraded under load (needs the tools of `whole-fleet`)
[group('system tests in network namespaces, as root')]
upgrade old-binary: release
    tests/system/netns/upgrade.py "$1" {{ binary }}

# The compose fleet while parts of it are stopped
[group('system tests with a Docker daemon')]
compose:
    tests/docker/run.sh

# The compose fleet with several orchestrators (needs etcd)
[group('system tests with a Docker daemon')]
compose-ha:
    tests/docker/ha.sh

# The tour's commands for containers, and the examples of docs/reference/api.md (needs grpcurl)
[group('system tests with a Docker daemon')]
containers:
    tests/docker/readme.sh

# The Debian package and the cloud-init example under systemd
[group('system tests with a Docker daemon')]
deb:
    cargo rustc --locked -p tradewind --release --bin tradewind -- -C target-feature=+crt-static
    tests/docker/deb.sh {{ binary }}

# `sync docker` with a Compose project (needs busybox-static)
[group('system tests with a Docker daemon')]
sync-docker: release
    tests/docker/sync.sh {{ binary }}

# The tables and charts of the benchmark page (needs root, and an idle machine)
[group('benchmarks')]
bench-page: pgo
    cargo build --locked -p tradewind --release --example http3_load
    benches/page.py target/pgo/tradewind

# `tradewind bench`; `just bench --help` lists its benchmarks
[group('benchmarks')]
bench *arguments: dist
    target/dist/tradewind bench "$@"

# A script in benches/: instructions, http2, compression or distance
[group('benchmarks')]
bench-script name *arguments: dist
    shift; benches/{{ name }}.py "$@" target/dist/tradewind

# HTTP/3 beside HTTP/2 (needs h2load)
[group('benchmarks')]
bench-http3:
    cargo build --locked -p tradewind --release --bin tradewind --example http3_load
    benches/http3.py {{ binary }}

# The static binary for releases, with profile-guided optimisation (needs llvm-tools)
[group('releases')]
pgo *steps:
    packaging/pgo.sh "$@"

[private]
release:
    cargo build --locked -p tradewind --release

[private]
dist:
    cargo build --locked -p tradewind --profile dist
