#!/usr/bin/env bash
# A Compose project with Traefik's labels, unchanged, with this proxy in place of Traefik.
#
#   tests/docker/sync.sh target/release/tradewind
#
# Needs a Docker daemon, Compose, curl, and busybox-static for the image of the servers.
set -euo pipefail

tradewind=$(realpath "${1:?the binary}")
scratch=$(mktemp -d)
export HOME=$scratch COMPOSE_PROJECT_NAME=tradewind-sync-$$
pids=()
compose() { if docker compose version >/dev/null 2>&1; then docker compose "$@"; else docker-compose "$@"; fi; }
finish() {
    for pid in "${pids[@]}"; do kill "$pid" 2>/dev/null || true; done
    (cd "$scratch" && compose down --timeout 1 >/dev/null 2>&1) || true
    docker rmi "$COMPOSE_PROJECT_NAME" >/dev/null 2>&1 || true
    rm -rf "$scratch"
}
trap finish EXIT
fail() { echo "FAILED: $*" >&2; tail -n 20 "$scratch"/*.log >&2; exit 1; }
# Waits at most so many tenths of a second until a command succeeds.
until_ok() {
    local tenths=$1 what=$2 count=0
    shift 2
    until "$@"; do
        count=$((count + 1))
        [ "$count" -le "$tenths" ] || fail "$what"
        sleep 0.1
    done
    echo "ok: $what"
}
free_port() { python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'; }

mkdir -p "$scratch/image/www/v2"
cp "$(command -v busybox)" "$scratch/image/busybox"
echo page >"$scratch/image/www/index.html"
echo items >"$scratch/image/www/v2/items"
cat >"$scratch/image/Dockerfile" <<'IMAGE'
FROM scratch
COPY busybox /busybox
COPY www /www
EXPOSE 80
ENTRYPOINT ["/busybox", "httpd", "-f", "-p", "80", "-h", "/www"]
IMAGE
docker build --quiet --tag "$COMPOSE_PROJECT_NAME" "$scratch/image" 2>/dev/null

cat >"$scratch/docker-compose.yml" <<PROJECT
version: "3"
services:
  web:
    image: $COMPOSE_PROJECT_NAME
    labels:
      - "traefik.enable=true"
      - "traefik.http.routers.web.rule=Host(\`shop.example\`)"
  api:
    image: $COMPOSE_PROJECT_NAME
    labels:
      - "traefik.enable=true"
      - "traefik.http.routers.api.rule=Host(\`shop.example\`) && PathPrefix(\`/api\`)"
      - "traefik.http.routers.api.middlewares=v2"
      - "traefik.http.middlewares.v2.replacepathregex.regex=^/api/(.*)"
      - "traefik.http.middlewares.v2.replacepathregex.replacement=/v2/\$\$1"
  admin:
    image: $COMPOSE_PROJECT_NAME
    labels:
      traefik.http.routers.admin.rule: Host(\`admin.example\`)
      traefik.http.routers.admin.middlewares: password
      traefik.http.middlewares.password.basicauth.users: "test:\$\$apr1\$\$H6uskkkW\$\$IgXLP6ewTrSuBkTrqE8wj/"
  database:
    image: $COMPOSE_PROJECT_NAME
PROJECT

grpc=$(free_port) http=$(free_port) peer=$(free_port) traffic=$(free_port)
export TRADEWIND_ORCHESTRATOR=http://127.0.0.1:$grpc
"$tradewind" orchestrator --grpc-listen "127.0.0.1:$grpc" --http-listen "127.0.0.1:$http" \
    --data "$scratch/orchestrator" >"$scratch/orchestrator.log" 2>&1 &
pids+=($!)
until_ok 100 "an orchestrator" "$tradewind" rule list >/dev/null 2>&1
"$tradewind" node --id n1 --listen "127.0.0.1:$traffic" --peer-listen "127.0.0.1:$peer" \
    --data "$scratch/node" --access-log off >"$scratch/node.log" 2>&1 &
pids+=($!)
follow() {
    "$tradewind" sync docker --prefix "test$$-" "$@" >>"$scratch/sync.log" 2>&1 &
    sync=$!
    pids+=("$sync")
}
answers() { [ "$(curl -s -m 2 -H "Host: $1" "http://127.0.0.1:$traffic$2")" = "$3" ]; }
status() { [ "$(curl -s -m 2 -o /dev/null -w '%{http_code}' -H "Host: $1" "http://127.0.0.1:$traffic$2")" = "$3" ]; }
targets() { [ "$("$tradewind" get "test$$-web" 2>/dev/null | grep -c url:)" = "$1" ]; }
revision() { curl -s "http://127.0.0.1:$http/v1/fleet" | grep -o '"revision":[0-9]*' | head -n 1; }

follow
cd "$scratch"
compose up --detach >/dev/null 2>&1 || fail "compose up"
until_ok 30 "a site answers" answers shop.example / page
until_ok 10 "a path is rewritten" answers shop.example /api/items items
until_ok 10 "a site asks for its password" status admin.example / 401
compose up --detach --scale web=3 >/dev/null 2>&1 || fail "scale"
until_ok 10 "three containers are targets within a second" targets 3
compose stop --timeout 1 api >/dev/null 2>&1
until_ok 10 "a stopped container is none" status shop.example /api/items 404

before=$(revision)
kill "$sync"
wait "$sync" || true
follow
twice() { [ "$(grep -c "from the Docker daemon" sync.log)" = 2 ]; }
until_ok 50 "it follows again" twice
sleep 1
[ "$(revision)" = "$before" ] || fail "a restart wrote rules: $before, then $(revision)"
echo "ok: a restart changes nothing"

if timeout 5 "$tradewind" sync docker --prefix "test$$-" 2>second.log; then fail "a second source"; fi
grep -q -- --replica second.log || fail "a second source is not told of --replica"
echo "ok: a second process is refused"
follow --replica
"$tradewind" rule delete "test$$-web" >/dev/null
# Any event of a container makes it compare.
other=$(compose ps -q database)
docker pause "$other" >/dev/null
docker unpause "$other" >/dev/null
until_ok 30 "a rule that somebody deleted is back" targets 3
echo "passed"
