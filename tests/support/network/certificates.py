"""Certificates for tests of TLS, made on the spot."""

import os
import subprocess
from pathlib import Path


def openssl(directory: Path, *arguments: str) -> None:
    environment = {**os.environ, "SSL_CERT_FILE": os.devnull}  # reading the system's CAs is most of a signing
    subprocess.run(["openssl", *arguments], cwd=directory, env=environment, check=True, capture_output=True)


def make_certificates(directory: Path) -> Path:
    """ca.crt, server.crt/key, client.crt/key, locked.key (passphrase "secret"), other.crt/key."""
    curve = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    for authority in ("ca", "otherca"):
        openssl(
            directory, "req", "-x509", *curve, "-keyout", f"{authority}.key", "-out", f"{authority}.crt",
            "-days", "2", "-subj", f"/CN={authority}",
        )  # fmt: skip
    for name, authority in (("server", "ca"), ("client", "ca"), ("other", "otherca")):
        openssl(
            directory, "req", *curve, "-keyout", f"{name}.key", "-out", f"{name}.csr", "-subj", f"/CN={name}"
        )
        openssl(
            directory, "x509", "-req", "-in", f"{name}.csr", "-CA", f"{authority}.crt", "-CAkey",
            f"{authority}.key", "-CAcreateserial", "-days", "2", "-out", f"{name}.crt",
        )  # fmt: skip
    openssl(directory, "ec", "-in", "server.key", "-aes256", "-passout", "pass:secret", "-out", "locked.key")
    return directory
