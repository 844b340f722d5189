#!/bin/bash
# image.sh TAG, in the sandbox: builds /in/build/TAG/deploy/Containerfile into /images/TAG.tar.
# If that directory has a wheel/, nothing is compiled, and a wheel in it is installed over the result.
set -eux
tag=$1
export BUILDAH_ISOLATION=chroot STORAGE_DRIVER=overlay
mkdir -p /images
cd "/in/build/$tag"
limits=(--ulimit nofile=20000:20000 --ulimit nproc=30000:30000) # raising them would need CAP_SYS_RESOURCE
printf '[containers]\ndefault_ulimits=["nofile=20000:20000","nproc=30000:30000"]\n' >/etc/containers/containers.conf

if [ ! -e /images/pause.tar ]; then
    container=$(buildah from scratch)
    buildah copy -q "$container" /bin/busybox /busybox
    buildah config --entrypoint '["/busybox","sleep","2147483647"]' "$container"
    buildah commit -q --rm "$container" localhost/pause:1
    buildah push -q localhost/pause:1 docker-archive:/images/pause.tar:localhost/pause:1
fi

compile=1
[ ! -d wheel ] || compile=0
if ! buildah inspect -t image localhost/base:$compile >/dev/null 2>&1; then
    container=$(buildah from scratch)
    root=$(buildah mount "$container")
    cp -a /in/py/. "$root"
    echo 'deb [trusted=yes] file:/in/debs-py ./' >"$root/etc/apt/sources.list"
    buildah config -e PATH=/usr/local/bin:/usr/sbin:/usr/bin -e LANG=C.UTF-8 -e PIP_NO_INDEX=1 \
        -e PIP_FIND_LINKS=/in/wheelhouse -e GOSSAMER_COMPILE=$compile "$container"
    buildah commit -q --rm "$container" localhost/base:$compile
fi
buildah tag localhost/base:$compile "$(awk '/^FROM/ { print $2; exit }' deploy/Containerfile)"

options=(--pull-never --network=host "${limits[@]}" -v /in/debs-py:/in/debs-py:ro -v /in/wheelhouse:/in/wheelhouse:ro)
buildah bud --layers "${options[@]}" -t "localhost/gossamer:$tag" -f deploy/Containerfile .
if compgen -G 'wheel/*.whl' >/dev/null; then
    container=$(buildah from "${limits[@]}" "localhost/gossamer:$tag")
    buildah run --network=host --user 0 -v "$PWD/wheel:/wheel:ro" "$container" \
        sh -c 'pip install -q --no-cache-dir --force-reinstall --no-deps /wheel/*.whl'
    buildah commit -q --rm "$container" "localhost/gossamer:$tag"
fi
rm -f "/images/$tag.tar"
buildah push -q "localhost/gossamer:$tag" "docker-archive:/images/$tag.tar:gossamer:$tag"
