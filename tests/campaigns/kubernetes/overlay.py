"""An image archive that adds the working tree's uncompiled packages to a built image, and holds only that layer."""

from __future__ import annotations

import compileall
import hashlib
import io
import json
import shutil
import tarfile
import tempfile
from pathlib import Path
from py_compile import PycInvalidationMode
from typing import Any

from campaigns.kubernetes.kube import PROJECT

PACKAGES = ("ops", "cli")
MEDIA_TYPE = "application/vnd.oci.image."


def installed_at(image: tarfile.TarFile, layers: list[str]) -> str:
    for layer in reversed(layers):
        with tarfile.open(fileobj=image.extractfile(layer)) as files:
            for name in files.getnames():
                if name.endswith("-packages/gossamer/ops"):
                    return name.removesuffix("/ops")
    raise AssertionError("Gossamer is not installed in the image")


def new_layer(target: str) -> bytes:
    content = io.BytesIO()
    with tempfile.TemporaryDirectory() as directory, tarfile.open(fileobj=content, mode="w") as layer:
        for package in PACKAGES:
            copy = Path(directory, package)
            shutil.copytree(
                PROJECT / "src/gossamer" / package, copy, ignore=shutil.ignore_patterns("__pycache__")
            )
            mode = PycInvalidationMode.UNCHECKED_HASH
            assert compileall.compile_dir(copy, quiet=1, invalidation_mode=mode), f"{package} has errors"
            (copy / ".wh..wh..opq").touch()  # hides the files of lower layers
            layer.add(copy, f"{target}/{package}")
    return content.getvalue()


def write_overlay(built: Path, name: str, destination: Path) -> None:
    """`built` is a Docker archive that the nodes have imported. The result is an OCI archive of the image `name`."""
    files: dict[str, bytes] = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}

    def descriptor(kind: str, digest: str, size: int) -> dict[str, Any]:
        return {"mediaType": MEDIA_TYPE + kind, "digest": digest, "size": size}

    def add_blob(kind: str, content: bytes) -> dict[str, Any]:
        digest = hashlib.sha256(content).hexdigest()
        files[f"blobs/sha256/{digest}"] = content
        return descriptor(kind, f"sha256:{digest}", len(content))

    with tarfile.open(built) as image:
        (listing,) = json.load(image.extractfile("manifest.json"))
        config = json.load(image.extractfile(listing["Config"]))
        layers = [
            descriptor("layer.v1.tar", digest, image.getmember(path).size)
            for digest, path in zip(config["rootfs"]["diff_ids"], listing["Layers"], strict=True)
        ]
        layers.append(add_blob("layer.v1.tar", new_layer(installed_at(image, listing["Layers"]))))
    config["rootfs"]["diff_ids"].append(layers[-1]["digest"])
    config["history"].append({"created_by": "the working tree"})
    manifest = {
        "schemaVersion": 2,
        "mediaType": MEDIA_TYPE + "manifest.v1+json",
        "config": add_blob("config.v1+json", json.dumps(config).encode()),
        "layers": layers,
    }
    entry = add_blob("manifest.v1+json", json.dumps(manifest).encode())
    entry["annotations"] = {"io.containerd.image.name": name}
    files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": [entry]}).encode()
    with tarfile.open(destination, "w") as archive:
        for path, content in files.items():
            member = tarfile.TarInfo(path)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
