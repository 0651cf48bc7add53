#!/usr/bin/env bash
# Installs, uses, upgrades and purges the package. deb.sh runs this in a container.
set -euo pipefail
[ -e /test/old.deb ] || { echo "run tests/docker/deb.sh instead" >&2; exit 2; }

fail() {
    echo "FAILED: $*" >&2
    journalctl --no-pager --lines 40 --unit 'tradewind*' >&2
    exit 1
}
# expect WHAT COMMAND...: the command succeeds now.
expect() {
    "${@:2}" || fail "$1"
    echo "ok: $1"
}
# eventually WHAT COMMAND...: the command succeeds within 30 s.
eventually() {
    local deadline=$((SECONDS + 30))
    until "${@:2}" >/dev/null 2>&1; do
        [ "$SECONDS" -lt "$deadline" ] || fail "$1"
        sleep 0.2
    done
    echo "ok: $1"
}
is_empty() { [ -z "$("$@" 2>&1 | tee /dev/stderr)" ]; }
running_units() { systemctl list-units --no-legend --state active,activating 'tradewind*'; }
enabled_units() { find /etc/systemd/system -name 'tradewind*'; }
main_pid() { systemctl show --property MainPID --value "$1"; }
serves() { [ "$(curl --silent --max-time 10 http://127.0.0.1/)" = hello ]; }
node_names() { tradewind status --all | grep -o 'edge-fra-[a-z0-9]\{10\}' | sort -u; }
has_loaded_token() { cmp /etc/credstore/tradewind.join-token /run/credentials/tradewind-node.service/*; }
is_booted() { systemctl is-system-running | grep -x 'running\|degraded'; }

set +o pipefail
eventually "systemd has started" is_booted
set -o pipefail
# systemd empties the temporary directory while it starts.
scratch=$(mktemp -d)

# --- installation ---------------------------------------------------------------------------------

dpkg --install /test/old.deb >/dev/null
expect "installing starts nothing" is_empty running_units
expect "installing enables nothing" is_empty enabled_units
expect "the files match their checksums" is_empty dpkg --verify tradewind
expect "systemd accepts the units" is_empty systemd-analyze verify /usr/lib/systemd/system/tradewind*
expect "bash finds the completions" bash -c \
    '. /usr/share/bash-completion/bash_completion; __load_completion tradewind && complete -p tradewind'

tradewind demo >"$scratch/demo.log" 2>&1 &
demo=$!
eventually "the demo serves" curl --silent --fail --max-time 10 http://127.0.0.1:8081/
kill "$demo"
expect "the demo ends normally" wait "$demo"

echo TRADEWIND_ADVERTISE=127.0.0.1 >/etc/tradewind/orchestrator
systemctl enable --quiet --now tradewind-orchestrator
tradewind join-token --group edge-fra --region fra >"$scratch/secret"
echo '{ id: hello, data: { respond: { body: hello } } }' >"$scratch/rule.yaml"
tradewind apply -f "$scratch/rule.yaml"

dpkg --remove tradewind >/dev/null
expect "removing stops the services" is_empty running_units

# --- the cloud-init example, with local stand-ins for the package server and the secret store -------

expect "cloud-init accepts the example" cloud-init schema --config-file /test/cloud-init.yaml
printf '#!/bin/sh\ncat %s\n' "$scratch/secret" | install /dev/stdin /usr/bin/aws
seed=/var/lib/cloud/seed/nocloud
mkdir -p $seed
echo 'instance-id: test' >$seed/meta-data
sed -e 's|https://packages.example.com/tradewind.deb|file:///test/old.deb|' \
    -e "s|PACKAGE_SHA256|$(sha256sum </test/old.deb | cut -d' ' -f1)|" \
    -e 's|edge-fra.internal|127.0.0.1|' /test/cloud-init.yaml >$seed/user-data
cat >/etc/cloud/cloud.cfg.d/99-modules.cfg <<'MODULES'
network: { config: disabled }
cloud_init_modules: [write_files]
cloud_config_modules: [runcmd]
cloud_final_modules: [scripts_user]
MODULES
{
    cloud-init init --local && cloud-init init &&
        cloud-init modules --mode config && cloud-init modules --mode final
} >"$scratch/cloud-init.log" 2>&1 || { cat "$scratch/cloud-init.log"; fail "cloud-init"; }
expect "cloud-init installs the package" [ -x /usr/bin/tradewind ]

eventually "the node waits for its orchestrator" curl --fail --silent http://127.0.0.1:7500/livez
systemctl start tradewind-orchestrator
eventually "the node joins with the credential and serves" serves
eventually "systemd knows that the node is ready" systemctl is-active tradewind-node
expect "only root can read the token" [ "$(stat -c %a /etc/credstore/tradewind.join-token)" = 600 ]
name=$(node_names)

# --- an upgrade under load ------------------------------------------------------------------------

node=$(main_pid tradewind-node)
orchestrator=$(main_pid tradewind-orchestrator)
(until [ -e "$scratch/stop" ]; do serves && echo served || echo failed; done >"$scratch/requests") &
load=$!
dpkg --install /test/new.deb >/dev/null
touch "$scratch/stop"
wait "$load"
expect "all $(wc -l <"$scratch/requests") requests during the upgrade were served" \
    [ "$(sort -u "$scratch/requests")" = served ]
expect "the node has a new process" [ "$(main_pid tradewind-node)" != "$node" ]
expect "the orchestrator has restarted" [ "$(main_pid tradewind-orchestrator)" != "$orchestrator" ]
eventually "the fleet is healthy" tradewind check

# --- a new token ----------------------------------------------------------------------------------

tradewind join-token --group edge-fra --region fra >/etc/credstore/tradewind.join-token
systemctl restart tradewind-node
expect "a restart loads the new token" has_loaded_token
eventually "the node serves again" serves
eventually "the node is listed again" node_names
expect "the node has kept its name" [ "$(node_names)" = "$name" ]

# --- purge ----------------------------------------------------------------------------------------

dpkg --purge tradewind >/dev/null
expect "purging stops the services" is_empty running_units
expect "purging disables the units" is_empty enabled_units
expect "purging removes the program" [ ! -e /usr/bin/tradewind ]
expect "purging keeps the orchestrator's data" [ -n "$(ls /var/lib/private/tradewind-orchestrator)" ]
