"""Serial numbers and expiry dates of the configured certificates, for INFO tls."""

import base64
import os
import re

from gossamer.config.config import Config
from gossamer.system.certificates import expiry_and_serial


def certificates_in(path: bytes) -> list[tuple[int, bytes]]:
    """The certificates in a PEM file, or in all files of a directory, which may also contain other files."""
    try:
        if os.path.isdir(path):
            paths = [os.path.join(path, name) for name in os.listdir(path)]
            return [found for each in paths if os.path.isfile(each) for found in certificates_in(each)]
        with open(path, "rb") as file:
            blocks = re.findall(rb"-----BEGIN CERTIFICATE-----([^-]+)", file.read())
        return [expiry_and_serial(base64.b64decode(block)) for block in blocks]
    except OSError, ValueError, IndexError:
        return []  # OpenSSL has accepted what it needs; INFO shows `none`


def configured_certificates(config: Config) -> dict[bytes, tuple[int, bytes]]:
    """Each role's certificate expiry (Unix seconds) and serial. Among several CAs, the first to expire is used."""
    found = {
        b"server": certificates_in(config.text("tls-cert-file")),
        b"client": certificates_in(config.text("tls-client-cert-file")),
        b"ca": sorted(
            certificates_in(config.text("tls-ca-cert-file")) + certificates_in(config.text("tls-ca-cert-dir"))
        ),
    }
    return {role: each[0] for role, each in found.items() if each}
