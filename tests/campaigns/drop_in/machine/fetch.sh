#!/bin/bash
# fetch.sh: downloads a Debian machine with podman and systemd into $W. The only step that uses the network; installs
# nothing on the host. Needs root and Debian 12.
set -euo pipefail
scripts=$(dirname "$(realpath "$0")")
mkdir -p "${W:?}"
cd "$W"
. "$scripts/../../kubernetes/node/debian.sh"

if [ ! -e root.done ]; then
    packages=(podman buildah crun netavark aardvark-dns python3-yaml python3-dotenv iptables iproute2 procps busybox-static
        systemd redis-server)
    download debs-machine "${packages[@]}"
    make_root root debs-machine "${packages[@]}"
    add_python root # Debian's is too old for Gossamer
    ln -s "python$version" root/usr/local/bin/python3
    # Debian's podman-compose knows no network aliases.
    "$PYTHON" -m pip install -qq --no-deps --target root/opt/compose podman-compose==1.0.6
    touch root.done
fi
