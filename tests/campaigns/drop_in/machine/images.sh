#!/bin/bash
# images.sh COMPILE BUILD RELEASE..., in the sandbox: builds the default image, a drop-in image for each release, and
# stand-ins for the official images. BUILD is the manual's command for redis:8.8. Leaves the wheels in /wheels.
set -eux
export BUILDAH_ISOLATION=chroot
compile=$1
build=${2/#docker/podman}
cd /in/build/checkout
. /scripts/base.sh
printf '[engine]\nevents_logger="file"\ncgroup_manager="cgroupfs"\n[network]\nnetwork_backend="netavark"\n' >>/etc/containers/containers.conf
podman image prune --force --filter until=24h

options+=(-v /in/build/wheel:/in/wheel:ro)
podman build "${options[@]}" -t gossamer:build --target build -f deploy/Containerfile .
podman build "${options[@]}" -t gossamer:default -f deploy/Containerfile .
for release in "${@:3}"; do
    command=${build//redis:8.8/$release}
    command=${command//redis-8.8/${release/:/-}}
    ${command/ build / build ${options[*]} }
done
rm -rf /wheels
cp -a "$(podman image mount gossamer:build)/wheels" /wheels
podman image unmount gossamer:build

for peer in /in/build/peers/*; do
    image=${peer##*/}
    podman image exists "$image" && continue
    container=$(buildah from localhost/base:$compile)
    root=$(buildah mount "$container")
    cp -a "$peer" "$root/opt/peer"
    cp /in/build/machine/official/* "$root/usr/local/bin"
    cp /bin/busybox "$root/usr/local/bin/sh" # as in the Alpine images, which the projects with shell commands use
    ln -s redis-server "$root/usr/local/bin/valkey-server"
    chroot "$root" sh -c 'groupadd -g 999 redis && useradd -u 999 -g 999 redis && install -d -o 999 -g 999 -m 777 /data'
    buildah config -e PATH=/usr/local/bin:/opt/peer/bin:/usr/bin --entrypoint '["docker-entrypoint.sh"]' \
        --cmd redis-server --workingdir /data --volume /data "$container"
    buildah commit -q --rm "$container" "$image"
done
