#!/usr/bin/env bash
# A Kubernetes cluster of one machine, in the current directory: start.sh NUMBER.
#
# helm_cluster.py starts it as the first process of new namespaces, and gives it the link `lan`. It needs no
# registry, and changes no sysctl, cgroup or firewall of the real machine. So it enforces no resource limits.
set -euo pipefail
if [ $$ != 1 ] || [ -n "$(ip route)" ]; then
    echo "start.sh needs namespaces of its own: run tests/system/helm_cluster.py" >&2
    exit 2
fi
number=$1
address=10.77.0.$number
pods=10.244.0.0/24
export KUBECONFIG=$PWD/admin.conf HOME=$PWD

# Hides the sockets and the state of the real machine, and makes its kernel settings read-only.
isolate() {
    hostname "machine$number"
    mount -t tmpfs tmpfs /run
    for directory in /var/lib /var/log; do
        mkdir -p "root$directory"
        mount --bind "root$directory" $directory
    done
    for directory in $(findmnt -rn -o TARGET -R /sys); do mount -o remount,bind,ro "$directory"; done
    for directory in /proc/sys/{vm,kernel,fs}; do mount --bind -o ro "$directory" "$directory"; done
    # The kubelet requires these values, so it is shown plain files.
    for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
        file=$(mktemp -p /run)
        echo "${setting#*=}" >"$file"
        mount --bind "$file" "/proc/sys/${setting%=*}"
    done
    mount --make-rshared /
}

connect() {
    ip link set lo up
    until ip link set lan up 2>/dev/null; do sleep 0.1; done
    ip address add "$address/24" dev lan
    ip route add default dev lan
    # Cluster N has its load balancers in 10.78.N.0/24. No route leads to the pods of another cluster.
    ip route add 10.78.0.0/16 via 10.77.0.254
    echo 1 >/proc/sys/net/ipv4/ip_forward
}

start_api_server() {
    echo admin-token,admin,1,system:masters >tokens.csv
    cat >audit.yaml <<END
apiVersion: audit.k8s.io/v1
kind: Policy
rules: [{ level: Metadata, verbs: [get], resources: [{ resources: [secrets] }] }]
END
    etcd --data-dir=/run/etcd &>etcd.log &
    kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address="$address" \
        --tls-cert-file=api.crt --tls-private-key-file=api.key --authorization-mode=RBAC \
        --token-auth-file=tokens.csv --service-account-issuer=https://localhost \
        --service-account-key-file=api.crt --service-account-signing-key-file=api.key \
        --service-cluster-ip-range=10.99.0.0/24 --kubelet-preferred-address-types=InternalIP \
        --audit-policy-file=audit.yaml --audit-log-path=audit.jsonl &>api.log &
}

start_containerd() {
    mkdir cni
    cat >cni/pods.conflist <<END
{ "cniVersion": "0.4.0", "name": "pods", "plugins": [{ "type": "ptp", "ipMasq": true,
  "ipam": { "type": "host-local", "subnet": "$pods", "routes": [{ "dst": "0.0.0.0/0" }] } }] }
END
    printf '#!/bin/sh\nexec runc --rootless=true "$@"\n' >runc-without-cgroups
    chmod +x runc-without-cgroups
    cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "local.test/busybox:1"
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
cni = { bin_dir = "${CNI_PATH:-/usr/lib/cni}", conf_dir = "$PWD/cni" }
[plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
runtime_type = "io.containerd.runc.v2"
options = { BinaryName = "$PWD/runc-without-cgroups" }
END
    containerd --config containerd.toml &>containerd.log &
    until ctr version &>/dev/null; do sleep 1; done
    for image in ../images/*.tar; do ctr --namespace k8s.io images import "$image"; done
}

start_controllers() {
    kube-controller-manager --kubeconfig=admin.conf --leader-elect=false --root-ca-file=api.crt \
        --service-account-private-key-file=api.key --flex-volume-plugin-dir="$PWD/flex" &>controllers.log &
    kube-scheduler --kubeconfig=admin.conf --leader-elect=false &>scheduler.log &
    "$(dirname "$0")/services.py" "$number" &>services.log &
}

start_kubelet() {
    touch resolv.conf
    cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: { KubeletInUserNamespace: true }
cgroupsPerQOS: false
enforceNodeAllocatable: []
failSwapOn: false
failCgroupV1: false
oomScoreAdj: $(cat /proc/self/oom_score_adj)
localStorageCapacityIsolation: false
evictionHard: { memory.available: "0%" }
imageGCHighThresholdPercent: 100
authentication: { anonymous: { enabled: true }, webhook: { enabled: false } }
authorization: { mode: AlwaysAllow }
clusterDNS: [$address]
clusterDomain: cluster.local
resolvConf: $PWD/resolv.conf
volumePluginDir: $PWD/flex
END
    kubelet --config=kubelet.yaml --kubeconfig=admin.conf --node-ip="$address" &>kubelet.log &
    kube-proxy --kubeconfig=admin.conf --cluster-cidr=$pods --oom-score-adj=0 --conntrack-max-per-core=0 \
        --conntrack-tcp-timeout-established=0 --conntrack-tcp-timeout-close-wait=0 &>proxy.log &
}

isolate
connect
start_api_server
start_containerd
until kubectl get --raw /readyz &>/dev/null; do sleep 1; done
start_controllers
start_kubelet
wait
