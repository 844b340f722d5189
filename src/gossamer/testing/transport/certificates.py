"""TLS for a server of the test kit: turns trustme's certificates, or files, into directives."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from gossamer.config.keywords import lines_of
from gossamer.testing.runtime.host import Directory

NAMES = ("localhost", "127.0.0.1", "::1")
CA_FILE = "ca.pem"


def is_certificate(tls: Any) -> bool:
    """Whether `tls` has a form that tls_lines() accepts."""
    if isinstance(tls, Sequence):
        return not isinstance(tls, str | bytes) and len(tls) in (2, 3)
    return hasattr(tls, "issue_cert") or hasattr(tls, "cert_chain_pems")


def tls_lines(tls: Any, directory: Directory) -> bytes:
    """The TLS directives for a trustme.CA, a certificate issued by one, or paths (certificate, key, optional CA)."""
    files = (
        [Path(path).absolute() for path in tls] if isinstance(tls, Sequence) else write_files(tls, directory)
    )
    names = ("tls-cert-file", "tls-key-file", "tls-ca-cert-file")
    return lines_of({**dict(zip(names, files, strict=False)), "tls-auth-clients": False})


def write_files(tls: Any, directory: Directory) -> list[Path]:
    """Write the certificate, the key and, if known, the CA into the directory; return their paths."""
    files = [Path(directory.path_of("server.pem")), Path(directory.path_of("server.key"))]
    if hasattr(tls, "issue_cert"):
        files.append(Path(directory.path_of(CA_FILE)))
        files[2].write_bytes(tls.cert_pem.bytes())
        tls = tls.issue_cert(*NAMES)
    files[0].write_bytes(b"".join(pem.bytes() for pem in tls.cert_chain_pems))
    files[1].write_bytes(tls.private_key_pem.bytes())
    return files
