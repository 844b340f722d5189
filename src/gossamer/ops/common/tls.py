"""Certificates and ciphers for the connections of the tools."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING, Final

from gossamer.ops.common.targets import Tls

if TYPE_CHECKING:
    import ssl  # imported only by the first connection that needs it

# When OpenSSL is loaded, it reads the defaults for new contexts from a file like this.
DEFAULTS: Final = """\
openssl_conf = all
[all]
ssl_conf = contexts
[contexts]
system_default = default
[default]
Ciphersuites = {}
"""


def tls_context(tls: Tls) -> ssl.SSLContext:
    """The context for connections to the servers of one system. Raises OSError."""
    if tls.cipher_suites and "ssl" not in sys.modules:
        load_with_suites(tls.cipher_suites)
    import ssl

    for place in (tls.ca_file, tls.ca_directory, tls.cert_file, tls.key_file):
        if place:
            os.stat(place)  # OpenSSL does not name a missing file, and ignores a missing directory
    context = ssl.create_default_context(cafile=tls.ca_file or None, capath=tls.ca_directory or None)
    if not tls.verifies:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif (tls.ca_file or tls.ca_directory) and not tls.server_name:
        context.check_hostname = False  # nodes are known by address: the CA alone proves their certificates
    if tls.cert_file:
        context.load_cert_chain(tls.cert_file, tls.key_file or None)
    if tls.ciphers:
        try:
            context.set_ciphers(tls.ciphers)
        except ssl.SSLError:
            raise OSError(f"the ciphers are not known: {tls.ciphers}") from None
    if tls.cipher_suites:
        known = {cipher["name"] for cipher in context.get_ciphers() if cipher["protocol"] == "TLSv1.3"}
        if known != set(tls.cipher_suites.split(":")):
            raise OSError(f"the cipher suites are not known: {tls.cipher_suites}")
    return context


def load_with_suites(suites: str) -> None:
    """Load OpenSSL with these cipher suites for TLS 1.3: Python before 3.15 has no method to set them."""
    import tempfile

    variable = "OPENSSL_CONF"
    before = os.environ.get(variable)
    with tempfile.NamedTemporaryFile("w", suffix=".cnf") as file:
        file.write(DEFAULTS.format(suites))
        file.flush()
        os.environ[variable] = file.name
        try:
            import ssl  # noqa: F401
        finally:
            del os.environ[variable]
            if before is not None:
                os.environ[variable] = before
