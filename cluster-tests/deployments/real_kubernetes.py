"""Starts a Kubernetes cluster with one node in the sandbox."""

import json
import os
import secrets
from pathlib import Path

from chart import Document
from commands import eventually, run
from sandbox import DIRECTORY, hide_host, shell, start_daemon

ADDRESS = "10.74.0.1"
POD_NETWORK, SERVICE_NETWORK = "10.74.0.0/16", "10.75.0.0/24"
KUBECONFIG = DIRECTORY / "kubeconfig"
KUBELET_SYSCTLS = "vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops kernel/keys/root_max*"


def start() -> None:
    hide_host()
    os.environ |= {"KUBECONFIG": str(KUBECONFIG), "HOME": str(DIRECTORY)}
    (DIRECTORY / "resolv.conf").write_text(f"nameserver {ADDRESS}\nsearch cluster.local\noptions ndots:5\n")
    shell(f"""
        mount --bind resolv.conf /etc/resolv.conf
        ip link add cni0 address 02:74:00:00:00:01 up type bridge
        ip address add {ADDRESS}/16 dev cni0
        ip route add {SERVICE_NETWORK} dev cni0
        sysctl -w net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
        # The kubelet writes to these files, so it gets copies.
        for file in $(cd /proc/sys && echo {KUBELET_SYSCTLS}); do
            cat /proc/sys/$file > "$(basename $file)"
            mount --bind "$(basename $file)" /proc/sys/$file
        done
        mount --bind /dev/null /dev/kmsg
    """)
    start_control_plane()
    start_containerd()
    start_node()
    eventually(shell, "kubectl wait node/sandbox --for condition=Ready && getent hosts kubernetes.default.svc")


def write_json(name: str, document: Document) -> Path:
    path = DIRECTORY / name
    path.parent.mkdir(exist_ok=True)
    path.write_text(json.dumps(document))
    return path


def start_control_plane() -> None:
    token = secrets.token_hex()
    (DIRECTORY / "tokens.csv").write_text(f"{token},tester,1,system:masters\n")
    shell(f"""
        openssl req -x509 -nodes -newkey rsa:2048 -subj /CN=sandbox -addext subjectAltName=IP:{ADDRESS} \
            -keyout api.key -out api.crt
    """)
    server = {"server": f"https://{ADDRESS}:6443", "certificate-authority": str(DIRECTORY / "api.crt")}
    config: Document = {"apiVersion": "v1", "kind": "Config", "current-context": "test"}
    for kind, value in {
        "cluster": server,
        "user": {"token": token},
        "context": {"cluster": "test", "user": "test"},
    }.items():
        config[f"{kind}s"] = [{"name": "test", kind: value}]
    write_json(KUBECONFIG.name, config).chmod(0o600)
    start_daemon("etcd --unsafe-no-fsync")
    start_daemon(f"""
        kube-apiserver --advertise-address={ADDRESS} --etcd-servers=http://localhost:2379 --token-auth-file=tokens.csv
        --tls-cert-file=api.crt --tls-private-key-file=api.key --service-cluster-ip-range={SERVICE_NETWORK}
        --service-account-issuer=sandbox --service-account-key-file=api.key --service-account-signing-key-file=api.key
        --kubelet-preferred-address-types=InternalIP
    """)
    eventually(shell, "kubectl get --raw /readyz")
    common = f"--kubeconfig={KUBECONFIG} --secure-port=0 --leader-elect=false"
    start_daemon(f"kube-scheduler {common}")
    start_daemon(f"""
        kube-controller-manager {common} --service-account-private-key-file=api.key --root-ca-file=api.crt
        --flex-volume-plugin-dir={DIRECTORY}/plugins
    """)


def start_containerd() -> None:
    addresses = {"type": "host-local", "subnet": POD_NETWORK, "routes": [{"dst": SERVICE_NETWORK, "gw": ADDRESS}]}
    bridge = {"type": "bridge", "bridge": "cni0", "hairpinMode": True, "ipam": addresses}
    write_json("cni/sandbox.conflist", {"cniVersion": "1.0.0", "name": "sandbox", "plugins": [bridge]})
    (DIRECTORY / "containerd.toml").write_text(f"""
        version = 2
        root = "{DIRECTORY}/containerd"
        plugins."io.containerd.internal.v1.opt".path = "{DIRECTORY}/opt"
        [plugins."io.containerd.grpc.v1.cri"]
        cni.bin_dir = "/usr/lib/cni"
        cni.conf_dir = "{DIRECTORY}/cni"
        disable_apparmor = true
        restrict_oom_score_adj = true
        sandbox_image = "localhost/pause:latest"
    """)
    start_daemon("containerd --config containerd.toml")
    for image in ("pause", "current", "earlier"):
        eventually(shell, f"ctr --namespace k8s.io images import {image}.tar")


def start_node() -> None:
    config = {
        "kind": "KubeletConfiguration",
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "clusterDomain": "cluster.local",
        "clusterDNS": [ADDRESS],
        "resolvConf": "",
        "authorization": {"mode": "AlwaysAllow"},
        "authentication": {"webhook": {"enabled": False}, "anonymous": {"enabled": True}},
        # The rest lets the kubelet run on a machine that it doesn't own.
        "featureGates": {"KubeletInUserNamespace": True},
        "volumePluginDir": f"{DIRECTORY}/plugins",
        "evictionHard": {"memory.available": "1Mi"},
        "imageGCHighThresholdPercent": 100,
        "enforceNodeAllocatable": [],
        "cgroupsPerQOS": False,
        "failSwapOn": False,
        "oomScoreAdj": 0,
    }
    common = f"--kubeconfig={KUBECONFIG}"
    start_daemon(f"kubelet {common} --config={write_json('kubelet.json', config)} --node-ip={ADDRESS}")
    start_daemon(f"kube-proxy {common} --cluster-cidr={POD_NETWORK} --conntrack-max-per-core=0 --oom-score-adj=0")
    (DIRECTORY / "Corefile").write_text(f"""
        cluster.local {{
            kubernetes {{
                kubeconfig {KUBECONFIG} test
            }}
        }}
    """)
    start_daemon("coredns")


def create(kind: str, name: str, spec: Document) -> None:
    resource = {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "spec": spec}
    run("kubectl", "create", "--filename", "-", stdin=json.dumps(resource))


def add_volumes(count: int, mode: str = "ReadWriteOnce") -> None:
    """Adds empty volumes, which any claim without a storage class can use."""
    for name in (f"volume-{secrets.token_hex(4)}" for _ in range(count)):
        (DIRECTORY / name).mkdir()
        anywhere = {"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}
        location = {
            "local": {"path": str(DIRECTORY / name)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        }
        create("PersistentVolume", name, {"accessModes": [mode], "capacity": {"storage": "10Gi"}} | location)
