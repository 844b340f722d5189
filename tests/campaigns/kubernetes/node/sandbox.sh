#!/bin/bash
# sandbox.sh NAME COMMAND...: runs COMMAND as PID 1 of new network, mount, PID, UTS, IPC and cgroup namespaces, in $W/root.
#
# There is no link to the host's network. /sys and /proc/sys (except net) are read-only, and /dev is private. The cgroups
# are created below the caller's own, and removed at the end. Killing the process in $W/NAME.pid ends everything.
set -eu
: "${W:?}"
controllers="cpu cpuacct cpuset memory devices freezer blkio pids systemd"

if [ "$1" = --inside ]; then
    hostname "$2"
    shift 2
    ip link set lo up
    scripts=$(dirname "$0")
    mount --bind "$W/root" "$W/root"
    mount --make-rprivate "$W/root"
    cd "$W/root"
    mount -t proc proc proc
    mount --bind proc/sys proc/sys
    mount --bind proc/sys/net proc/sys/net
    mount -o remount,bind,ro proc/sys
    for name in sysrq-trigger irq bus fs; do
        [ ! -e proc/$name ] || mount --bind -o ro proc/$name proc/$name
    done
    mount -t sysfs -o ro sysfs sys
    mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
    for controller in $controllers; do
        mkdir sys/fs/cgroup/$controller
        mount -t cgroup -o "${controller/systemd/none,name=systemd}" cgroup sys/fs/cgroup/$controller
    done
    mount -t tmpfs -o mode=755 tmpfs dev
    mkdir dev/pts dev/shm
    for device in null zero full random urandom tty; do
        touch dev/$device
        mount --bind /dev/$device dev/$device
    done
    mount -t devpts -o newinstance,ptmxmode=666 devpts dev/pts
    mount -t tmpfs tmpfs dev/shm
    mount -t tmpfs -o mode=755 tmpfs run
    ln -s pts/ptmx dev/ptmx
    ln -s /proc/self/fd dev/fd
    ln -s fd/0 dev/stdin
    ln -s fd/1 dev/stdout
    ln -s fd/2 dev/stderr
    ln -s null dev/kmsg # the kubelet needs the file, but not the host's kernel log
    read_only() { mkdir -p "$1" "$2" && mount --bind -o ro "$1" "$2"; }
    for program in k8s dns s3; do read_only "$W/$program/bin" opt/$program; done
    for input in py wheelhouse debs-py build; do read_only "$W/$input" in/$input; done
    read_only "$scripts" scripts
    mkdir -p old
    pivot_root . old
    cd /
    umount -l /old
    mount --make-rshared /
    exec env -i PATH=/opt/k8s:/opt/dns:/opt/s3:/usr/local/bin:/usr/sbin:/usr/bin HOME=/root container=other \
        setpriv --bounding-set -sys_module,-sys_time,-sys_boot,-sys_rawio,-syslog "$@"
fi

name=$1
cgroups=()
trap 'sleep 1; [ ${#cgroups[@]} = 0 ] || find "${cgroups[@]}" -depth -type d -exec rmdir {} \; ; rm -f "$W/$name.pid"' EXIT
for controller in $controllers unified; do
    key=${controller/systemd/name=systemd}
    parent=/sys/fs/cgroup/$controller$(awk -F: -v key="${key/unified/}" '$2 == key { print $3 }' /proc/self/cgroup)
    cgroup=${parent%/}/gossamer-$name-$$
    mkdir "$cgroup"
    cgroups+=("$cgroup")
    if [ $controller = cpuset ]; then
        cat "$parent/cpuset.cpus" >"$cgroup/cpuset.cpus"
        cat "$parent/cpuset.mems" >"$cgroup/cpuset.mems"
    elif [ $controller = cpu ]; then
        echo 8192 >"$cgroup/cpu.shares" # with the weight of one process, the API server times out on a busy machine
    elif [ $controller = memory ]; then
        echo 12G >"$cgroup/memory.limit_in_bytes"
    fi
done
(
    for cgroup in "${cgroups[@]}"; do echo $BASHPID >"$cgroup/cgroup.procs"; done
    exec nice unshare --net --mount --pid --uts --ipc --cgroup --fork --kill-child bash "$(realpath "$0")" --inside "$@"
) &
outer=$!
until pgrep -P $outer >"$W/$name.pid" || ! kill -0 $outer 2>/dev/null; do sleep 0.1; done
wait $outer
