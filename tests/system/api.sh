#!/usr/bin/env bash
# Runs the examples of docs/reference/api.md against a fleet with certificates, and then Schemathesis against a fleet
# without. Needs root, grpcurl, jq, curl and Python.
#
#   tests/system/api.sh BINARY
#
# The fleets run in a network namespace, because nodes connect to the addresses in the generated requests.
set -euo pipefail
binary=$(realpath "$1")
cd "$(dirname "$0")/../.."

if [ -z "${IN_NAMESPACE:-}" ]; then
    python3 -m venv target/client
    target/client/bin/pip install --quiet grpcio-tools openapi-python-client schemathesis
    IN_NAMESPACE=1 exec unshare --net "tests/system/api.sh" "$binary"
fi
ip link set lo up
scratch=$(mktemp -d)
processes=()
stop() { kill "${processes[@]}" && wait && processes=(); }
trap 'stop; rm -rf "$scratch"' EXIT

start() {
    "$binary" "${@:2}" --data "$scratch/$1" >"$scratch/$1.log" 2>&1 &
    processes+=($!)
}
ready() {
    curl -sf --retry 30 --retry-all-errors --retry-delay 1 -o /dev/null "http://127.0.0.1:$1/readyz" ||
        { tail "$scratch"/*.log; exit 1; }
}
printed() { grep -qE "$1" "$scratch/printed" || { cat "$scratch/printed"; echo "api: nothing matches $1"; exit 1; }; }

# Starts two nodes with a rule. The argument names a function that prints the flags of a node.
start_nodes() {
    local flags
    for number in 1 2; do
        read -ra flags < <("$1" "n$number")
        start "$1-$number" node "${flags[@]}" --listen "127.0.0.1:808$number" --peer-listen "127.0.0.1:750$number"
        ready "750$number"
    done
    echo '{id: shop, data: {targets: [{url: "http://127.0.0.1:9000"}]}}' | "$binary" apply -f - --wait "${operator[@]}"
}
joining() { echo "--join $("$binary" join-token --id "$1" "${operator[@]}")"; }
plain() { echo "--id $1 --orchestrator http://127.0.0.1:7400"; }

start secure orchestrator --advertise 127.0.0.1
ready 7401
operator=(--token-file "$scratch/secure/operator.token")
start_nodes joining
# A node lists a target once it has measured it.
python3 -m http.server --bind 127.0.0.1 --directory docs 9000 2>/dev/null &
processes+=($!)
curl -sf --retry 10 --retry-all-errors --retry-delay 1 -o /dev/null http://127.0.0.1:8081/
tests/readme.sh show example docs/reference/api.md >target/client/example.py
{
    echo "cd '$scratch/secure'"
    tests/readme.sh show certificates docs/reference/api.md
    echo "cd '$PWD'"
    for name in grpcurl python curl openapi; do tests/readme.sh show "$name" docs/reference/api.md; done
} >"$scratch/examples"
bash -e "$scratch/examples" >"$scratch/printed" 2>&1 || { cat "$scratch/printed"; exit 1; }
printed '"outcome": "retired"'
printed '^active: applied on 2 nodes$'
printed '"code":"precondition_failed"'
printed '"newer":\{"curl-example"'
printed '^rule shop 1$'
printed '^neighbour n2 https://127.0.0.1:7502$'
printed '^target http://127.0.0.1:9000 '
stop

start open orchestrator
ready 7401
operator=()
start_nodes plain
for port in 7501 7401; do
    # Streams do not end, and Schemathesis cannot write the protobuf that is posted to /v1/usage.
    (cd "$scratch" && "$OLDPWD/target/client/bin/schemathesis" run "http://127.0.0.1:$port/openapi.json" \
        --checks not_a_server_error,response_schema_conformance --max-examples "${EXAMPLES:-50}" \
        --phases "${PHASES:-coverage,fuzzing}" --exclude-path /v1/usage \
        --exclude-operation-id-regex '^(watch|drain|checkReadiness|checkHealth)')
done
echo "api: the examples work, and Schemathesis has found no error"
