#!/bin/bash
# up.sh, as PID 1 of the sandbox: a control plane, DNS and an S3 server on 10.200.0.1, and three nodes (node.sh) on the
# bridge `lan`. Logs are in /k/log; /k/ready appears at the end.
set -eu
ip=10.200.0.1
pki=/etc/kubernetes/pki
rm -rf /k /etc/kubernetes
mkdir -p /k/log /k/s3 /etc/cni/net.d /var/lib/{kubelet,cni,containerd} /var/log/{pods,containers}
cd /k
background() { "${@:2}" >"log/$1" 2>&1 & }

printf '127.0.0.1 localhost\n%s control\n' $ip >/etc/hosts
: >resolv.conf
[ -s /etc/machine-id ] || openssl rand -hex 16 >/etc/machine-id
ip link add lan type bridge
ip addr add $ip/24 dev lan
ip link set lan address 02:00:00:00:00:01 up
ip route add default dev lan # leads nowhere
echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables # of this network namespace: partitions are FORWARD rules
for n in 1 2 3; do
    echo "10.200.0.1$n n$n" >>/etc/hosts
    ip netns add n$n
    ip link add v$n type veth peer name eth0 netns n$n
    ip link set v$n master lan up
    ip -n n$n link set lo up
    ip -n n$n addr add 10.200.0.1$n/24 dev eth0
    ip -n n$n link set eth0 up
    ip -n n$n route add default dev eth0
    ip route add 10.244.$n.0/24 via 10.200.0.1$n
    for other in 1 2 3; do [ $other = $n ] || ip -n n$n route add 10.244.$other.0/24 via 10.200.0.1$other; done
done

cat >containerd.toml <<END
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "localhost/pause:1"
  restrict_oom_score_adj = true # negative scores need CAP_SYS_RESOURCE
  disable_apparmor = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/usr/lib/cni"
    conf_dir = "/etc/cni/net.d"
END

cat >kubeadm.yaml <<END
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: $ip}
nodeRegistration: {name: control, criSocket: "unix:///run/containerd/containerd.sock"}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: $(kubeadm version -o short | grep -oE '^v[0-9.]+') # or kubeadm looks for the latest one
encryptionAlgorithm: ECDSA-P256
END
for phase in certs kubeconfig; do kubeadm init phase $phase all --config kubeadm.yaml >>log/kubeadm 2>&1; done
cp /etc/kubernetes/super-admin.conf admin.conf
export KUBECONFIG=/k/admin.conf

cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
featureGates: {KubeletInUserNamespace: true}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
authentication: {x509: {clientCAFile: $pki/ca.crt}}
authorization: {mode: AlwaysAllow}
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
maxOpenFiles: 20000
enforceNodeAllocatable: []
evictionHard: {memory.available: "0%", nodefs.available: "0%", nodefs.inodesFree: "0%", imagefs.available: "0%"}
imageGCHighThresholdPercent: 100
clusterDNS: [$ip]
clusterDomain: cluster.local
resolvConf: /k/resolv.conf
END
# A node that is killed starts again, unless it is switched off.
keep_node() { while :; do [ -e n$1.off ] || bash /scripts/node.sh $1 || true; sleep 1; done; }
for n in 1 2 3; do background n$n keep_node $n; done

background etcd etcd --data-dir /run/etcd --listen-peer-urls http://127.0.0.1:2380 \
    --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379
background apiserver kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address $ip \
    --service-cluster-ip-range 10.96.0.0/16 --authorization-mode Node,RBAC --client-ca-file $pki/ca.crt \
    --tls-cert-file $pki/apiserver.crt --tls-private-key-file $pki/apiserver.key \
    --service-account-key-file $pki/sa.pub --service-account-signing-key-file $pki/sa.key \
    --service-account-issuer https://kubernetes.default.svc --kubelet-preferred-address-types InternalIP \
    --kubelet-client-certificate $pki/apiserver-kubelet-client.crt --kubelet-client-key $pki/apiserver-kubelet-client.key
until kubectl get --raw /readyz >/dev/null 2>&1; do sleep 1; done
touch control-plane
background controller kube-controller-manager --kubeconfig admin.conf --leader-elect=false --secure-port 0 \
    --service-account-private-key-file $pki/sa.key --root-ca-file $pki/ca.crt
background scheduler kube-scheduler --kubeconfig admin.conf --leader-elect=false --secure-port 0

# The cache of 30 s exposes stale addresses. The root zone answers NXDOMAIN, as an upstream resolver would.
echo '. 30 IN SOA ns. root. 1 1 1 1 30' >root.zone
cat >Corefile <<END
.:53 {
  bind $ip
  errors
  kubernetes cluster.local in-addr.arpa ip6.arpa {
    kubeconfig /k/admin.conf $(kubectl config current-context)
    ttl 30
  }
  cache 30
  file /k/root.zone .
}
END
background coredns coredns -conf Corefile

echo '{"identities": [{"name": "test", "credentials": [{"accessKey": "test", "secretKey": "test-secret"}],
  "actions": ["Admin", "Read", "Write", "List", "Tagging"]}]}' >s3.json
background s3 weed server -dir /k/s3 -ip $ip -master.telemetry=false -master.volumeSizeLimitMB 64 -volume.max 50 \
    -s3 -s3.config /k/s3.json

# `local` volumes honour fsGroup, unlike hostPath. Each is used once. Any node can mount it, like network storage.
{
    echo '{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner",
      "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}}'
    for number in $(seq 400); do
        mkdir -p /k/pv/$number
        echo '{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "pv'$number'"}, "spec": {
          "storageClassName": "local", "capacity": {"storage": "4Gi"}, "accessModes": ["ReadWriteOnce"],
          "local": {"path": "/k/pv/'$number'"}, "nodeAffinity": {"required": {"nodeSelectorTerms":
          [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}}}}'
    done
} | kubectl create -f - >/dev/null
until [ "$(kubectl get nodes 2>/dev/null | grep -cw Ready)" = 3 ]; do sleep 1; done
echo 's3.bucket.create -name backups' | weed shell -master $ip:9333 >log/bucket 2>&1
touch ready
wait
