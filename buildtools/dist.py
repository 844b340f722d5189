"""Builds what a release publishes, in dist/: `make dist`.

Both wheels are built from the source archive, which shows that it is complete. The compiled one is for this Python
and processor, and is compiled against an old C library, so that it runs on every distribution since that one.
"""

import argparse
import io
import os
import platform
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tarfile
import zipfile
from pathlib import Path

from elftools.elf.dynamic import DynamicSection
from elftools.elf.elffile import ELFFile

from buildtools.progress import print_line
from buildtools.sources import ROOT
from buildtools.toolchain import reason_not_to_compile, run

GLIBC = (2, 28)
CONDA_PLATFORMS = {"x86_64": "linux-64", "aarch64": "linux-aarch64"}
DIST = ROOT / "dist"
WORK = ROOT / "build" / "release"
# Calls the hook that pip calls, with this environment's build tools.
HOOK = """\
import sys
from setuptools import build_meta
getattr(build_meta, sys.argv[1])(sys.argv[2], {"--global-option": ["--quiet"]})
"""


def call_hook(hook: str, tree: Path, **variables: str) -> Path:
    """Runs a build hook in a source tree, and returns the file that it made."""
    output = WORK / "output"
    shutil.rmtree(output, ignore_errors=True)
    output.mkdir(parents=True)
    command = [sys.executable, "-c", HOOK, hook, str(output)]
    if subprocess.run(command, cwd=tree, env={**os.environ, **variables}, check=False).returncode != 0:
        raise SystemExit(f"gossamer: {hook} failed")
    (made,) = output.iterdir()
    return made


def unpack(archive: Path) -> Path:
    tree, unpacked = WORK / "source", WORK / "unpacked"
    for directory in (tree, unpacked):
        shutil.rmtree(directory, ignore_errors=True)
    with tarfile.open(archive) as files:
        files.extractall(unpacked)
    (unpacked / archive.name.removesuffix(".tar.gz")).rename(tree)
    return tree


def reason_for_no_manylinux() -> str | None:
    if platform.libc_ver()[0] != "glibc" or platform.machine() not in CONDA_PLATFORMS:
        return "it is built on Linux with glibc, on x86-64 or Arm"
    if not has_old_glibc() and shutil.which("micromamba") is None:
        return "micromamba is not installed, which fetches the old C library to compile against"
    return reason_not_to_compile()


def has_old_glibc() -> bool:
    return tuple(map(int, platform.libc_ver()[1].split(".")[:2])) <= GLIBC


def old_glibc_flags() -> list[str]:
    """Compiler flags that replace this machine's C library by conda-forge's copy of an old one."""
    if has_old_glibc():
        return []
    version, machine = "{}.{}".format(*GLIBC), platform.machine()
    prefix = WORK / f"glibc-{version}"
    root = prefix / f"{machine}-conda-linux-gnu" / "sysroot"
    if not root.exists():
        create = ["micromamba", "create", "--quiet", "--yes", "--channel", "conda-forge"]
        run([*create, "--prefix", str(prefix), f"sysroot_{CONDA_PLATFORMS[machine]}={version}"])
    libraries = [f"-B{root}/usr/lib64", f"-L{root}/usr/lib64", f"-L{root}/lib64"]
    # Debian's pyconfig.h includes a file from another directory under /usr/include.
    return [f"--sysroot={root}", *libraries, "-idirafter", "/usr/include"]


def search_paths(library: bytes) -> list[str]:
    """The directories in which an ELF file tells the loader to look for libraries."""
    sections = [
        each for each in ELFFile(io.BytesIO(library)).iter_sections() if isinstance(each, DynamicSection)
    ]
    tags = [tag for section in sections for tag in section.iter_tags()]
    return [getattr(tag, name) for tag in tags for name in ("rpath", "runpath") if hasattr(tag, name)]


def builders_paths(wheel: Path, directories: list[str]) -> list[str]:
    """A line for each of the wheel's libraries that has a search path, or names a file in one of the directories."""
    found = []
    with zipfile.ZipFile(wheel) as files:
        for name in files.namelist():
            if name.endswith(".so"):
                library = files.read(name)
                named = [each for each in directories if os.fsencode(each + "/") in library]
                found += [f"{name}: {path}" for path in (*search_paths(library), *named)]
    return found


def build_manylinux(tree: Path) -> None:
    flags = shlex.join([*old_glibc_flags(), *shlex.split(os.environ.get("GOSSAMER_CFLAGS", ""))])
    wheel = call_hook("build_wheel", tree, GOSSAMER_CFLAGS=flags)
    if found := builders_paths(wheel, [str(ROOT), sys.prefix, sysconfig.get_paths()["include"]]):
        raise SystemExit("gossamer: the wheel names directories of this machine:\n" + "\n".join(found))
    os.environ["PATH"] = sysconfig.get_path("scripts") + os.pathsep + os.environ["PATH"]  # for patchelf
    tag = "manylinux_{}_{}_{}".format(*GLIBC, platform.machine())
    # This fails if a library needs a newer symbol than the tag allows.
    repair = ["repair", "--plat", tag, "--only-plat", "--wheel-dir", str(DIST), str(wheel)]
    run([sys.executable, "-m", "auditwheel", *repair])


def main() -> None:
    parser = argparse.ArgumentParser(prog="make dist", description=__doc__)
    parser.add_argument("--plain", action="store_true", help="only the source archive and the plain wheel")
    options = parser.parse_args()
    if not options.plain:
        if os.environ.get("GOSSAMER_COMPILE") == "quick":
            raise SystemExit("gossamer: a release is optimized; unset GOSSAMER_COMPILE")
        if reason := reason_for_no_manylinux():
            raise SystemExit(f"gossamer: no manylinux wheel: {reason}. ARGS=--plain builds the rest")
    DIST.mkdir(exist_ok=True)
    for earlier in DIST.glob("gossamer-*"):
        earlier.unlink()
    archive = Path(shutil.move(call_hook("build_sdist", ROOT), DIST))
    shutil.move(call_hook("build_wheel", unpack(archive), GOSSAMER_COMPILE="0"), DIST)
    if not options.plain:
        build_manylinux(unpack(archive))
    for path in sorted(DIST.glob("gossamer-*")):
        print_line(f"built {path.relative_to(ROOT)} ({path.stat().st_size / 1e6:.1f} MB)")


if __name__ == "__main__":
    main()
