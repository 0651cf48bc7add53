#!/usr/bin/env bash
# Runs "In containers" of docs/start/demo.md and the examples of docs/reference/api.md word for word, in one
# shell, and checks what they print. Needs grpcurl, curl and Python.
#
# Variables: see tests/docker/image. Uses the ports that docker-compose.yml publishes.
set -euo pipefail
cd "$(dirname "$0")/../.."
command -v grpcurl >/dev/null || { echo "SKIPPED: grpcurl is not installed"; [ "${CI:-}" != true ]; exit; }

# shellcheck source=tests/docker/image
. tests/docker/image

export COMPOSE_PROJECT_NAME=tradewind-readme-$$ XDG_CONFIG_HOME=$scratch/config
# The README names the command with a hyphen.
command -v docker-compose >/dev/null || docker-compose() { docker compose "$@"; }

# blocks MARK PAGE: runs the blocks with this mark, and keeps their output for `printed`.
blocks() {
    say "running the blocks marked '$1'"
    tests/readme.sh show "$@" >"$scratch/blocks"
    # A command that fails ends this script; its output is shown then.
    trap 'fail "$BASH_COMMAND" >&4 2>&4' ERR
    # shellcheck source=/dev/null
    { . "$scratch/blocks"; } 4>&2 </dev/null >"$scratch/printed" 2>&1
    trap - ERR
}

# printed PATTERN [COUNT]: the last blocks printed at least so many lines that match.
printed() {
    [ "$(grep -cE -- "$1" "$scratch/printed")" -ge "${2:-1}" ] ||
        fail "fewer than ${2:-1} lines match $1"
}

up=1
say "a first start"
start=$(tests/readme.sh show 'containers, start')
eval "$start" >/dev/null 2>&1 || fail "up"
"${compose[@]}" logs --no-color >"$scratch/logs"
! grep -E '"level":"(WARN|ERROR)"|warning:|error:' "$scratch/logs" | grep -v 'this build is not optimised' ||
    fail "the start has warnings"
"${compose[@]}" ps >"$scratch/services"
! grep -E '(0\.0\.0\.0|::):[0-9]+->' "$scratch/services" || fail "a port is published beyond loopback"
"${compose[@]}" down --volumes --timeout 5 >/dev/null 2>&1

blocks containers docs/start/demo.md
printed '"outcome": "written"'
printed '^\{"greeting":.*"origin":"ledger"' 6
printed '^pushed over gRPC$'
printed '^delivered by a neighbour$'
printed ' sin2 +sin +fed by '
# Any single request may explore another region. tests/docker/run.sh checks where most of them go.
for region in fra iad sin; do printed "\"target\":\"target-[a-z]+-[12]\",\"via\":\"1.1 tradewind-${region}1\""; done
printed 'target-fra-2:9000":\{"latencyMs"'
printed '"node":"fra2".*"rttMs"'
printed '^written at one node$'
printed '^id: by-hand'
printed ' (fra|iad|sin)[12] +(fra|iad|sin) +live ' 11

# The dashboard, as a browser logs in.
curl -sf -c "$scratch/cookies" -d "token=${TOKEN:?}" http://127.0.0.1:7401/login >/dev/null
curl -sf -b "$scratch/cookies" http://127.0.0.1:7401/v1/fleet >"$scratch/printed"
printed 'sin2'
[ "$(curl -s -o /dev/null -w '%{http_code}' http://127.0.0.1:8081/admin)" = 401 ] ||
    fail "the containers do not have the site of the demo"
"${compose[@]}" run --rm -T cli apply - <docs/examples/demo-site.yaml >"$scratch/printed" 2>&1
printed 'demo-site .*unchanged'

blocks 'containers, installed' docs/start/demo.md
printed ' live ' 6
printed 'target-fra-2'

blocks plain docs/reference/api.md
blocks grpcurl docs/reference/api.md
printed '"outcome": "written"' 2
printed '"outcome": "active"'
printed '"reached": 6'
printed '"id": "api-example"' 5
printed 'Code: Aborted'
printed '"current_version": "2"'
printed '"field": ".*(rateLimit/rate|targets/0/url|timeouts/request)"' 3
printed '"outcome": "retired"'

mkdir -p target/client
tests/readme.sh show example docs/reference/api.md >target/client/example.py
blocks python docs/reference/api.md
printed '^2 domains at revision [0-9]+$'
printed '^active: applied on 6 nodes$'
printed '^skipped customer-invalid.example.com: '
printed '^0 domains at revision [0-9]+$'

blocks curl docs/reference/api.md
printed '^\{.*"demo-site":'
printed '"curl-example":\{.*"state":"active"'
printed '"code":"precondition_failed"'
printed '"newer":\{'
printed '^ready$'

blocks 'containers, end' docs/start/demo.md
[ -z "$(docker ps -aq --filter "label=com.docker.compose.project=$COMPOSE_PROJECT_NAME")" ] ||
    fail "containers are left"
say "all commands work"
