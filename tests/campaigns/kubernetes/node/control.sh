#!/bin/bash
# control.sh ACTION [ARGUMENT], in the running sandbox: causes and ends faults, and loads images. NODE is n1, n2 or n3.
# All packet filters are in the sandbox's own network namespace, whose bridge connects the nodes.
set -eu
addresses() { echo "10.200.0.1${1#n},10.244.${1#n}.0/24"; }
set_freezer() { echo $2 >/sys/fs/cgroup/freezer/$1/freezer.state; }

case $1 in
freeze) set_freezer $2 FROZEN ;;
partition) # from the other nodes; the API server and DNS remain reachable
    iptables -A FORWARD -s "$(addresses $2)" -j DROP
    iptables -A FORWARD -d "$(addresses $2)" -j DROP
    ;;
isolate)
    bash "$0" partition $2
    iptables -A INPUT -s "$(addresses $2)" -j DROP
    ;;
power-off) # isolated first, so that no connection is closed in order
    bash "$0" isolate $2
    touch /k/$2.off
    kill -9 "$(cat /k/$2.pid)"
    ;;
cut-api) iptables -A INPUT -s "$(addresses $2)" -p tcp --dport 6443 -j DROP ;;
api-down) iptables -A INPUT -p tcp --dport 6443 -j REJECT --reject-with tcp-reset ;;
api-up) iptables -D INPUT -p tcp --dport 6443 -j REJECT --reject-with tcp-reset ;;
dns-down) for protocol in udp tcp; do iptables -A INPUT -p $protocol --dport 53 -j DROP; done ;;
heal)
    iptables -F INPUT
    iptables -F FORWARD
    for node in n1 n2 n3; do set_freezer $node THAWED; done
    rm -f /k/n?.off
    ;;
load) for node in n1 n2 n3; do nsenter --mount --target "$(cat /k/$node.pid)" ctr -n k8s.io images import "/images/$2.tar"; done ;;
*) echo "unknown action: $1" >&2 && exit 2 ;;
esac
