#!/bin/bash
# Sourced in $W: makes a minimal Debian (base), the stand-in base image (py) and the wheels that an image needs (wheelhouse).
mkdir -p dl

if [ ! -e base.done ]; then
    rm -rf base
    (cd dl && apt-get download debootstrap && dpkg -x debootstrap*.deb ../debootstrap)
    mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Release: bookworm' | sed -n 1p)
    DEBOOTSTRAP_DIR=$W/debootstrap/usr/share/debootstrap unshare -mpf --mount-proc \
        debootstrap/usr/sbin/debootstrap --variant=minbase bookworm "$W/base" "$mirror"
    rm -f base/var/cache/apt/archives/*.deb base/var/lib/apt/lists/*_*
    : >base/etc/apt/sources.list
    : >base/etc/resolv.conf
    printf '#!/bin/sh\nexit 101\n' >base/usr/sbin/policy-rc.d
    chmod +x base/usr/sbin/policy-rc.d
    touch base.done
fi

# download DIRECTORY PACKAGE...: what the base lacks for these packages, as a flat repository.
download() {
    mkdir -p "$1/partial"
    apt-get -qq -y -d --no-install-recommends -o "Dir::State::status=$W/base/var/lib/dpkg/status" \
        -o "Dir::Cache::archives=$W/$1" -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= install "${@:2}"
    (cd "$1" && dpkg-scanpackages -m . >Packages 2>/dev/null)
}

# make_root ROOT DIRECTORY PACKAGE...: a copy of the base with these packages.
make_root() {
    rm -rf "$1"
    cp -a base "$1"
    cp -a "$2" "$1/debs"
    echo 'deb [trusted=yes] file:/debs ./' >"$1/etc/apt/sources.list"
    unshare -mnpf --mount-proc="$1/proc" chroot "$1" env -i PATH=/usr/sbin:/usr/bin DEBIAN_FRONTEND=noninteractive \
        sh -c "apt-get -qq update && apt-get -qq -y --no-install-recommends install ${*:3}" >"$1.log" 2>&1
    rm -rf "$1/debs"
}

# add_python ROOT: copies the Python of $PYTHON to /usr/local, without its packages. Sets `version`.
add_python() {
    read -r prefix version < <("${PYTHON:?}" -c 'import sys; print(sys.base_prefix, "%d.%d" % sys.version_info[:2])')
    tar -C "$prefix" -c --exclude=site-packages --exclude=__pycache__ --exclude=test --exclude='*.a' \
        "bin/python$version" include lib | tar -C "$1/usr/local" -x
    # Only if needed, because a Python from conda-forge has libraries that would replace Debian's.
    chroot "$1" "/usr/local/bin/python$version" -V || chroot "$1" ldconfig
}

# No image registry is assumed: this stands in for the Containerfile's base image, so that the file builds unchanged.
if [ ! -e py.done ]; then
    packages=(libssl3 libsqlite3-0 libffi8 libreadline8 libbz2-1.0 zlib1g libexpat1 ca-certificates netbase)
    download debs-py "${packages[@]}" gcc g++ libc6-dev openssh-client
    make_root py debs-py "${packages[@]}"
    add_python py
    ln -sf "python$version" py/usr/local/bin/python3
    ln -sf "python$version" py/usr/local/bin/python
    chroot py env -i PATH=/usr/local/bin:/usr/bin python3 -B -m ensurepip --default-pip >/dev/null
    find py/usr/local -name __pycache__ -prune -exec rm -rf {} + # the official image has none either
    touch py.done
fi

requirements=$("$PYTHON" "${PROJECT:?}/tools/requirements.py" build runtime ops regex search hnsw phonetic)
if [ "$requirements" != "$(cat wheelhouse.done 2>/dev/null)" ]; then
    "$PYTHON" -m pip download -qq -d wheelhouse -r <(echo "$requirements") wheel cython # these build `phonetic`
    echo "$requirements" >wheelhouse.done
fi
