#!/usr/bin/env bash
# Builds the static binary for releases with profile-guided optimisation, and prints its path.
#
#   packaging/pgo.sh            runs all three steps
#   packaging/pgo.sh STEP…      runs only these steps; each writes to target/pgo/
#
#   instrument     builds `instrumented`, which counts its branches, and `training`
#   train          runs packaging/training against it, and writes `tradewind.profdata`
#   optimise       builds `tradewind` with the profile that is in `tradewind.profdata`
#
# Training needs an llvm-profdata of the compiler's LLVM version. LLVM_PROFDATA can name one.
set -euo pipefail
cd "$(dirname "$0")/.."

fail() {
    echo "pgo.sh: $*" >&2
    exit 1
}

host=$(rustc -vV | sed -n 's/^host: //p')
out=$(realpath -m "${CARGO_TARGET_DIR:-target}/pgo")
profile=$out/tradewind.profdata

find_profdata() {
    local llvm tool
    llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
    for tool in "${LLVM_PROFDATA:-}" "$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata" \
        "llvm-profdata-$llvm" llvm-profdata; do
        if [[ $("$tool" merge --version 2>/dev/null) == *"LLVM version $llvm."* ]]; then
            echo "$tool"
            return
        fi
    done
    fail "rustc uses LLVM $llvm, and no llvm-profdata of that version was found. Install it with:
    rustup component add llvm-tools
Without rustup, install llvm-tools=$llvm from conda-forge or your distribution's llvm-$llvm, and put
its llvm-profdata on the PATH or in LLVM_PROFDATA."
}

# Sets the compiler flags for all crates in the binary. Cargo would compile the C libraries again
# whenever RUSTFLAGS changes, so the flags are in a file that only rustc reads. Deleting the Rust
# libraries makes Cargo compile just those again.
use_flags() {
    mkdir -p "$out/build/$host"
    if ! printf '%s\n' "$@" | cmp -s - "$out/flags"; then
        find "$out/build/$host" -name '*.rlib' -delete
        printf '%s\n' "$@" >"$out/flags"
    fi
}

# build BINARY OUTPUT [FLAG…]: the flags apply only to the binary's own crate and to linking.
#
# A profile finds functions by their symbols, which depend on Cargo's profile and features. These
# are therefore the same in all steps. With --target, RUSTFLAGS does not apply to build scripts.
build() {
    env -u CARGO_ENCODED_RUSTFLAGS CARGO_INCREMENTAL=0 \
        RUSTFLAGS="${RUSTFLAGS:-} -C target-feature=+crt-static @$out/flags" \
        cargo rustc --locked --package tradewind --profile dist --features pgo-training --target "$host" \
        --target-dir "$out/build" --bin "$1" -- "${@:3}"
    install -m 755 "$out/build/$host/dist/$1" "$out/$2"
}

# LLVM inserts the counters early while it compiles each library. Later optimisation takes time and
# does not change the counts, so this step inlines little, and links in parallel without optimising.
instrument() {
    use_flags -Cprofile-generate -Cllvm-args=-inline-threshold=0 -Cllvm-args=-inlinehint-threshold=0
    build tradewind instrumented -Clto=thin -Copt-level=0
    build pgo-training training -Clto=thin -Copt-level=0
}

train() {
    [ -x "$out/training" ] || fail "$out/training is missing; run the step \`instrument\` first"
    rm -rf "$out/counts"
    mkdir "$out/counts"
    # The training program is linked with the instrumented libraries, but its counts are not wanted.
    LLVM_PROFILE_FILE=/dev/null "$out/training" "$out/instrumented" "$out/counts" >&2
    "$profdata" merge --output "$profile" "$out"/counts/*.profraw
}

optimise() {
    [ -s "$profile" ] || fail "$profile is missing; run the step \`train\` first, or copy a profile there"
    use_flags "-Cprofile-use=$profile"
    # The allocator's wrappers in src/program/main.rs were counted unoptimised, so their counts do not fit.
    # They are inlined without them. A mismatch in any library still causes a warning.
    build tradewind tradewind -Cllvm-args=-no-pgo-warn-mismatch
    echo "$out/tradewind"
}

[ $# != 0 ] || set -- instrument train optimise
for step; do
    case $step in
        instrument | optimise) ;;
        train) profdata=$(find_profdata) ;;
        *) fail "usage: packaging/pgo.sh [instrument] [train] [optimise]" ;;
    esac
done
for step; do
    SECONDS=0
    "$step"
    echo "pgo.sh: $step took $SECONDS s" >&2
done
