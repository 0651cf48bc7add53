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

# Builds the manual as a site in target/site, and checks its links (needs mdbook and mdbook-mermaid)
[group('checks')]
site:
    packaging/manual_site.py

# Everything that a change must pass; installs missing tools as root
[group('checks')]
ci:
    .ci/run

# What takes too long for each change, all or the named steps; installs missing tools as root
[group('checks')]
nightly *steps:
    .ci/nightly "$@"

# Lists the system tests, with the tools that each needs
[group('system tests')]
system-list:
    @tests/system/run.py

# Runs system tests with a release build, such as `just system pools parents` or `just system drills -- 1-30`
[group('system tests')]
system +arguments: release
    tests/system/run.py "$@"

# The tables and charts of the benchmark page (needs root, and an idle machine)
[group('benchmarks')]
bench-page: pgo dist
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
