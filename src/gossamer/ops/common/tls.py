"""Certificates and ciphers for the connections of the tools."""

from __future__ import annotations

import atexit
import contextlib
import functools
import ipaddress
import os
import sys
import threading
from typing import TYPE_CHECKING, Final

from gossamer.ops.common.targets import Address, Tls

if TYPE_CHECKING:
    import ssl  # imported only by the first connection that needs it

NAME_MISMATCHES: Final = (62, 64)  # OpenSSL's verification codes for a host name and an IP address
PUBLIC_BUNDLE_MIN: Final = 50  # CAs; the usual bundles have over a hundred
NOT_TLS: Final = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "UNEXPECTED_EOF_WHILE_READING")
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
EXIT_WAIT_S: Final = 5.0


class Loaders:
    """The threads that load certificates. At the exit OpenSSL frees its data, and such a thread would crash."""

    def __init__(self) -> None:
        self.changed = threading.Condition()
        self.count = 0
        self.is_closed = False

    def __enter__(self) -> None:
        with self.changed:
            if self.is_closed and threading.current_thread() is not threading.main_thread():
                raise OSError("the program is exiting")
            self.count += 1

    def __exit__(self, *_: object) -> None:
        with self.changed:
            self.count -= 1
            self.changed.notify_all()

    def close(self) -> None:
        with self.changed:
            self.is_closed = True
            self.changed.wait_for(lambda: not self.count, EXIT_WAIT_S)


LOADERS: Final = Loaders()
atexit.register(LOADERS.close)


def tls_context(tls: Tls) -> ssl.SSLContext:
    """The context for connections to the servers of one system. Raises OSError."""
    with LOADERS:
        return new_context(tls)


def new_context(tls: Tls) -> ssl.SSLContext:
    if tls.cipher_suites and "ssl" not in sys.modules:
        load_with_suites(tls.cipher_suites)
    import ssl

    for file_path in (tls.ca_file, tls.ca_directory, tls.cert_file, tls.key_file):
        if file_path:
            os.stat(file_path)  # OpenSSL does not name a missing file, and ignores a missing directory
    try:
        context = ssl.create_default_context(cafile=tls.ca_file or None, capath=tls.ca_directory or None)
    except ssl.SSLError:
        raise OSError(
            f"{tls.ca_file or tls.ca_directory} has no valid CA certificate in PEM format"
        ) from None
    if not tls.verifies:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
    elif tls.ca_file or tls.ca_directory:
        # Python turns strict checks on, which the CAs of some managed services do not pass.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        # A private CA signs only its owner's servers, so as in redis-cli its signature is enough.
        context.check_hostname = (
            bool(tls.server_name) or tls.verifies_hostname or has_public_ca(tls.ca_file, tls.ca_directory)
        )
    if tls.key_file and not tls.cert_file:
        raise OSError("a TLS key was given without its client certificate (--cert)")
    if tls.cert_file:
        try:
            context.load_cert_chain(tls.cert_file, tls.key_file or None)
        except ssl.SSLError:
            key = f"in {tls.key_file}" if tls.key_file else "(--key)"
            raise OSError(
                f"{tls.cert_file} has no valid certificate, or lacks its private key {key}"
            ) from None
    if tls.ciphers:
        try:
            context.set_ciphers(tls.ciphers)
        except ssl.SSLError:
            raise OSError(f"unknown ciphers: {tls.ciphers}") from None
    if tls.cipher_suites:
        known = {cipher["name"] for cipher in context.get_ciphers() if cipher["protocol"] == "TLSv1.3"}
        if known != set(tls.cipher_suites.split(":")):
            raise OSError(f"unknown cipher suites: {tls.cipher_suites}")
    return context


@functools.cache
def has_public_ca(ca_file: str, ca_directory: str) -> bool:
    """Whether one of these CAs signs certificates for anyone: the system trusts it, or it is part of a bundle."""
    import ssl

    given = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    for path in [ca_file, *(entry.path for entry in (os.scandir(ca_directory) if ca_directory else ()))]:
        with contextlib.suppress(OSError):  # a directory may hold other files too
            given.load_verify_locations(path)
    authorities = set(given.get_ca_certs(True))
    return len(authorities) >= PUBLIC_BUNDLE_MIN or not authorities.isdisjoint(
        ssl.create_default_context().get_ca_certs(True)
    )


def server_names(address: Address, tls: Tls) -> list[str]:
    """The names that a server's certificate may have, the most likely first.

    Nodes report each other by IP address, while certificates usually hold the announced host name, or the one that
    the user gave.
    """
    if tls.server_name:
        return [tls.server_name]
    names = [tls.accepted_names.get(address), address.hostname]
    if is_ip(address.host) and not is_ip(tls.seed_name):
        names.append(tls.seed_name)
    return list(dict.fromkeys(filter(None, [*names, address.host or "localhost"])))


def may_be_plaintext(error: OSError) -> bool:
    """Whether a failed handshake suggests a server without TLS, which stays silent, answers in plain text or closes."""
    import ssl

    # Which error a close becomes depends on the releases of Python and OpenSSL.
    closed = (ConnectionError, ssl.SSLEOFError, ssl.SSLZeroReturnError)
    return isinstance(error, (TimeoutError, *closed)) or getattr(error, "reason", "") in NOT_TLS


def is_ip(host: str) -> bool:
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(host)
        return True
    return False


def load_with_suites(suites: str) -> None:
    """Load OpenSSL with these cipher suites for TLS 1.3: Python before 3.15 has no method to set them."""
    import tempfile

    variable = "OPENSSL_CONF"
    before = os.environ.get(variable)
    with tempfile.TemporaryDirectory() as directory:
        path = os.path.join(directory, "openssl.cnf")
        with open(path, "w", encoding="utf-8") as file:
            file.write(DEFAULTS.format(suites))
        os.environ[variable] = path
        try:
            import ssl

            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)  # on newer Pythons, OpenSSL reads the file only now
        finally:
            del os.environ[variable]
            if before is not None:
                os.environ[variable] = before
