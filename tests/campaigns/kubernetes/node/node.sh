#!/bin/bash
# node.sh N, in the sandbox: containerd, the kubelet and kube-proxy of node nN, in nested namespaces and cgroups.
# Its state is in /k/nN, so killing the process in /k/nN.pid and running this again is a power cycle.
set -eu
controllers="cpu cpuacct cpuset memory devices freezer blkio pids systemd"

if [ "$1" != --inside ]; then
    for controller in $controllers; do mkdir -p /sys/fs/cgroup/$controller/n$1; done
    for name in cpus mems; do cat /sys/fs/cgroup/cpuset/cpuset.$name >/sys/fs/cgroup/cpuset/n$1/cpuset.$name; done
    for controller in $controllers; do echo $$ >/sys/fs/cgroup/$controller/n$1/cgroup.procs; done
    echo $$ >/k/n$1.pid
    exec nsenter --net=/run/netns/n$1 unshare --mount --pid --uts --ipc --cgroup --fork --kill-child bash "$0" --inside $1
fi

n=$2
hostname n$n
umount -l /sys /proc
mount -t proc proc /proc
mount --bind /proc/sys /proc/sys
mount --bind /proc/sys/net /proc/sys/net
mount -o remount,bind,ro /proc/sys
for name in sysrq-trigger irq bus fs; do
    [ ! -e /proc/$name ] || mount --bind -o ro /proc/$name /proc/$name
done
mount -t sysfs -o ro sysfs /sys
mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
for controller in $controllers; do
    mkdir /sys/fs/cgroup/$controller
    mount -t cgroup -o "${controller/systemd/none,name=systemd}" cgroup /sys/fs/cgroup/$controller
done
umount -l /run
mount -t tmpfs -o mode=755 tmpfs /run
for directory in /var/lib/{kubelet,cni,containerd} /var/log/{pods,containers} /etc/cni/net.d; do
    mkdir -p /k/n$n$directory
    mount --bind /k/n$n$directory $directory
done
# Private files with the values that the kubelet wants, so that it does not try to set them on the host.
for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
    file=/k/n$n/sysctl-$(basename ${setting%=*})
    echo ${setting#*=} >"$file"
    mount --bind -o ro "$file" /proc/sys/${setting%=*}
done
mount --make-rshared /
echo 1 >/proc/sys/net/ipv4/ip_forward # both belong to the node's network namespace
echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables

# 61 addresses, so that they are soon reused.
cat >/etc/cni/net.d/10-pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "isDefaultGateway": true,
 "hairpinMode": true, "ipam": {"type": "host-local", "subnet": "10.244.$n.0/26"}}]}
END
cd /k
containerd -c containerd.toml >>log/containerd$n 2>&1 &
until ctr version >/dev/null 2>&1; do sleep 0.5; done
if [ ! -e n$n/imported ]; then
    for image in pause current; do ctr -n k8s.io images import /images/$image.tar; done
    touch n$n/imported
fi
until [ -e control-plane ]; do sleep 0.5; done
kubelet --config kubelet.yaml --kubeconfig admin.conf --node-ip 10.200.0.1$n --housekeeping-interval 60s \
    --node-labels topology.kubernetes.io/zone=zone$n >>log/kubelet$n 2>&1 &
kube-proxy --kubeconfig admin.conf --cluster-cidr 10.244.0.0/16 --proxy-mode iptables --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 \
    --iptables-localhost-nodeports=false >>log/proxy$n 2>&1 &
wait
