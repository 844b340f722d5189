"""Serial numbers and expiry dates of the configured certificates, for INFO tls.

The ssl module decodes only the certificates of peers and CAs, so the two fields are read from the DER encoding (RFC
5280, section 4.1).
"""

import base64
import calendar
import os
import re
import time

from gossamer.config.config import Config


def elements(data: bytes) -> list[tuple[int, bytes]]:
    """Tag and content of each DER element of a sequence's content."""
    found: list[tuple[int, bytes]] = []
    while len(data) >= 2:
        start, length = 2, int(data[1])
        if length >= 0x80:
            start += length - 0x80
            length = int.from_bytes(data[2:start], "big")
        found.append((data[0], data[start : start + length]))
        data = data[start + length :]
    return found


def expiry_and_serial(der: bytes) -> tuple[int, bytes]:
    signed_part = elements(elements(der)[0][1])[0][1]
    fields = [
        content for tag, content in elements(signed_part) if tag != 0xA0
    ]  # without the optional version
    not_after = elements(fields[3])[1][1].decode()
    if len(not_after) == len("YYMMDDHHMMSSZ"):
        not_after = ("19" if not_after >= "50" else "20") + not_after
    serial = fields[0].lstrip(b"\0").hex().upper() or "0"
    return calendar.timegm(time.strptime(not_after, "%Y%m%d%H%M%SZ")), serial.encode()


def certificates_in(path: bytes) -> list[tuple[int, bytes]]:
    """The certificates in a PEM file, or in all files of a directory, which may also contain other files."""
    try:
        if os.path.isdir(path):
            paths = [os.path.join(path, name) for name in os.listdir(path)]
            return [found for each in paths if os.path.isfile(each) for found in certificates_in(each)]
        with open(path, "rb") as file:
            blocks = re.findall(rb"-----BEGIN CERTIFICATE-----([^-]+)", file.read())
        return [expiry_and_serial(base64.b64decode(block)) for block in blocks]
    except (OSError, ValueError, IndexError):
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
