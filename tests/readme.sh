#!/usr/bin/env bash
# Runs what the README, docs/start/install.md and docs/start/demo.md tell people to run.
#
#   tests/readme.sh show NAME     prints the blocks marked NAME; of another page with FILE after it
#   tests/readme.sh test [FLAG…]  runs the block marked `test`, with these flags
#   tests/readme.sh install       lets cargo do all of the blocks marked `install` but compile
#   tests/readme.sh tour          starts the block marked `start`, runs the blocks marked `tour`
#                                 against it in order, stops it, and wants it to end well
#   tests/readme.sh tour BINARY   the same with this binary, started outside the checkout
#
# A block is a ```sh fence under a line `<!-- ci: NAME -->`. All `tour` blocks run in one shell, from
# the top of the repository, and every command in them has to succeed. tests/system/netns/machines.py, tests/system/netns/serve.py
# and tests/docker/readme.sh run the others.
set -euo pipefail
cd "$(dirname "$0")/.."

show() {
    awk -v mark="<!-- ci: $1 -->" '
        inside && /^```$/ { inside = 0; next }
        inside { print; next }
        /^<!-- ci: / { marked = ($0 == mark); next }
        marked && /^```(sh|python)$/ { inside = 1; marked = 0; found = 1 }
        END { if (!found) exit 1 }
    ' "${2:-README.md}" || { echo "readme: no block is marked '$1'" >&2; exit 1; }
}

# Every block of these pages has a mark, so that somebody runs it.
marked() {
    awk '
        /^```/ { if ($0 == "```sh" && last !~ /^<!-- ci: /) { print FILENAME ":" FNR " has no mark"; bad = 1 } }
        { last = $0 }
        END { exit bad }
    ' README.md docs/start/install.md docs/start/demo.md >&2
}

install() {
    local scratch command commands
    marked
    commands=$(show install docs/start/install.md)
    scratch=$(mktemp -d)
    git clone --quiet --bare . "$scratch/repository.git"
    while read -r command; do
        command=${command/URL/"file://$scratch/repository.git"}
        echo "readme: $ $command"
        # Only unstable cargo can stop before it compiles.
        RUSTC_BOOTSTRAP=1 bash -c "$command --root '$scratch' --dry-run -Z unstable-options" </dev/null ||
            { rm -rf "$scratch"; exit 1; }
    done <<<"$commands"
    rm -rf "$scratch"
}

listens() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

tour() {
    local start steps log from pid code
    start=$(show start)
    steps=$(show tour && show tour docs/start/demo.md)
    for port in 7400 7401 7499 7501 8081 9001; do
        ! listens "$port" || { echo "readme: port $port is taken" >&2; exit 1; }
    done
    log=$(mktemp)
    if [ -n "$1" ]; then
        start="env --chdir=/ $(printf %q "$(realpath -e "$1")") ${start##* -- }"
        steps=${steps//'$PWD/target/debug'/"$(dirname "$(realpath -e "$1")")"}
        mkdir -p target
    else
        # A build is no part of the start, and its time is none of the demo's.
        cargo build --bin tradewind
    fi
    echo "readme: $ $start"
    # Job control gives the demo a process group of its own. macOS has no `setsid`.
    set -m
    bash -euo pipefail -c "exec $start" >"$log" 2>&1 </dev/null &
    pid=$!
    set +m
    trap 'kill -KILL -- "-$pid" 2>/dev/null || true' EXIT
    from=$SECONDS
    until listens 7499 && listens 8089; do
        if ! kill -0 "$pid" 2>/dev/null || [ $((SECONDS - from)) -gt 60 ]; then
            cat "$log" >&2
            echo "readme: the first command did not start" >&2
            exit 1
        fi
        sleep 0.1
    done
    echo "readme: listens after $((SECONDS - from)) s"
    if ! bash -euxo pipefail -c "$steps" </dev/null; then
        tail -40 "$log" >&2
        echo "readme: a command of the tour failed (the last one above)" >&2
        exit 1
    fi
    kill -TERM -- "-$pid"
    code=0
    wait "$pid" || code=$?
    trap - EXIT
    if [ "$code" != 0 ]; then
        tail -40 "$log" >&2
        echo "readme: the first command ended with $code when asked to stop" >&2
        exit 1
    fi
    rm -f "$log"
    echo "readme: all commands of the tour work"
}

case "${1:-}" in
    show) show "${2:?which block}" "${3:-}" ;;
    test) bash -euxo pipefail -c "$(show test) ${*:2}" </dev/null ;;
    install) install ;;
    tour) tour "${2:-}" ;;
    *)
        echo "usage: tests/readme.sh show NAME | test | install | tour [BINARY]" >&2
        exit 2
        ;;
esac
