"""TLS contexts, made from the tls-* directives. Owns what each directive means to OpenSSL."""

import os
import ssl
from typing import Final

from gossamer.config.config import Config
from gossamer.server.network.connection import TlsError
from gossamer.server.network.tls_transport import TlsTransport

_PROTOCOLS: Final = (
    (b"tlsv1", ssl.TLSVersion.TLSv1, ssl.OP_NO_TLSv1),
    (b"tlsv1.1", ssl.TLSVersion.TLSv1_1, ssl.OP_NO_TLSv1_1),
    (b"tlsv1.2", ssl.TLSVersion.TLSv1_2, ssl.OP_NO_TLSv1_2),
    (b"tlsv1.3", ssl.TLSVersion.TLSv1_3, ssl.OP_NO_TLSv1_3),
)
_DEFAULT_PROTOCOLS: Final = (b"tlsv1.2", b"tlsv1.3")
_VERIFY: Final = {b"no": ssl.CERT_NONE, b"yes": ssl.CERT_REQUIRED, b"optional": ssl.CERT_OPTIONAL}
_CLIENT_FILES: Final = (
    "tls-cert-file", "tls-key-file", "tls-client-cert-file", "tls-client-key-file", "tls-ca-cert-file",
    "tls-ca-cert-dir",
)  # fmt: skip
_CLIENT_CONTEXTS_MAX: Final = 8
_client_contexts: Final[dict[tuple[bytes, ...], ssl.SSLContext]] = {}


def server_context(config: Config) -> ssl.SSLContext:
    """The context for accepted connections; raises TlsError with the message to log."""
    context = base_context(config, ssl.PROTOCOL_TLS_SERVER)
    verify = config.settings.tls_auth_clients
    context.verify_mode = _VERIFY[verify]
    load_certificate(context, config, "tls-cert-file", "tls-key-file", "tls-key-file-pass")
    load_authorities(context, config)
    if config.settings.tls_prefer_server_ciphers:
        context.options |= ssl.OP_CIPHER_SERVER_PREFERENCE
    else:
        context.options &= ~ssl.OP_CIPHER_SERVER_PREFERENCE
    if not config.settings.tls_session_caching:
        context.options |= ssl.OP_NO_TICKET
        context.num_tickets = 0
    parameters = config.settings.tls_dh_params_file
    if parameters:
        try:
            context.load_dh_params(path_text(parameters))
        except OSError as error:
            raise TlsError(f"Failed to load DH params file: {path_text(parameters)}: {error}") from None
    return context


def client_context(config: Config) -> ssl.SSLContext:
    """The context for connections to other servers. It is slow to make, so it is kept while nothing changes."""
    settings = config.settings
    paths = [config.text(name) for name in _CLIENT_FILES]
    passwords = [config.text("tls-key-file-pass"), config.text("tls-client-key-file-pass")]
    choices = [settings.tls_protocols, settings.tls_ciphers, settings.tls_ciphersuites, settings.tls_groups]
    key = tuple(paths + [file_version(path) for path in paths] + passwords + choices)
    context = _client_contexts.get(key)
    if context is None:
        context = new_client_context(config)
        if len(_client_contexts) >= _CLIENT_CONTEXTS_MAX:
            _client_contexts.clear()
        _client_contexts[key] = context
    return context


def file_version(path: bytes) -> bytes:
    try:
        status = os.stat(path)
    except OSError, ValueError:
        return b""
    return b"%d %d %d %d" % (status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns)


def new_client_context(config: Config) -> ssl.SSLContext:
    """Certificates are verified by CA, not by host name."""
    context = base_context(config, ssl.PROTOCOL_TLS_CLIENT)
    context.post_handshake_auth = True  # marks the hello as that of a link (handshakes.py)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    if config.settings.tls_client_cert_file:
        load_certificate(
            context, config, "tls-client-cert-file", "tls-client-key-file", "tls-client-key-file-pass"
        )
    else:
        load_certificate(context, config, "tls-cert-file", "tls-key-file", "tls-key-file-pass")
    load_authorities(context, config)
    return context


def check_client_certificate(config: Config) -> None:
    """Raise TlsError now, and not at the next outgoing connection. The two files may be set one after the other."""
    if config.text("tls-client-cert-file") and config.text("tls-client-key-file"):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        load_certificate(
            context, config, "tls-client-cert-file", "tls-client-key-file", "tls-client-key-file-pass"
        )


def base_context(config: Config, protocol: ssl._SSLMethod) -> ssl.SSLContext:
    """A context with the protocol versions and ciphers, which are the same for both directions."""
    context = ssl.SSLContext(protocol)
    context.options |= ssl.OP_NO_COMPRESSION | ssl.OP_NO_RENEGOTIATION | ssl.OP_SINGLE_DH_USE
    set_protocols(context, config.settings.tls_protocols.lower().split() or list(_DEFAULT_PROTOCOLS))
    ciphers = config.settings.tls_ciphers
    if ciphers:
        try:
            context.set_ciphers(ciphers.decode("latin-1"))
        except ssl.SSLError:
            raise TlsError(f"Failed to configure ciphers: {ciphers.decode('latin-1')}") from None
    suites = config.settings.tls_ciphersuites
    if suites:
        set_ciphersuites(context, suites.decode("latin-1"))
    groups = config.settings.tls_groups
    if groups:
        set_groups(context, groups.decode("latin-1"))
    return context


def set_protocols(context: ssl.SSLContext, wanted: list[bytes]) -> None:
    """Enable exactly the named protocol versions."""
    known = [name for name, _, _ in _PROTOCOLS]
    if any(name not in known for name in wanted):
        raise TlsError(
            "Invalid tls-protocols specified. "
            "Use a combination of 'TLSv1', 'TLSv1.1', 'TLSv1.2' and 'TLSv1.3'."
        )
    version_indexes = [known.index(name) for name in wanted]
    context.minimum_version = _PROTOCOLS[min(version_indexes)][1]
    context.maximum_version = _PROTOCOLS[max(version_indexes)][1]
    for version_index in range(min(version_indexes), max(version_indexes)):
        if version_index not in version_indexes:
            context.options |= _PROTOCOLS[version_index][2]


def set_ciphersuites(context: ssl.SSLContext, suites: str) -> None:
    """Set the TLS 1.3 cipher suites. Raises TlsError if Python cannot, because the directive must not be ignored."""
    setter = getattr(context, "set_ciphersuites", None)
    if setter is None:
        raise TlsError("Failed to configure ciphersuites: this version of Python cannot set tls-ciphersuites")
    try:
        setter(suites)
    except ssl.SSLError:
        raise TlsError(f"Failed to configure ciphersuites: {suites}") from None


def set_groups(context: ssl.SSLContext, groups: str) -> None:
    """Set the groups for the key exchange. Raises TlsError if Python cannot: before 3.15, it takes only one curve."""
    setter = getattr(context, "set_groups", None)
    try:
        (setter or context.set_ecdh_curve)(groups)
    except ssl.SSLError, ValueError:
        hint = "" if setter else "; this version of Python takes one curve, such as prime256v1"
        raise TlsError(f"Failed to configure tls-groups: {groups}{hint}") from None


def load_certificate(context: ssl.SSLContext, config: Config, cert: str, key: str, password: str) -> None:
    """Load a certificate and its key; `cert`, `key` and `password` are directive names."""
    for name in (cert, key):
        if not config.text(name):
            raise TlsError(f"No {name} configured!")
    # Without a passphrase, supply an empty one so that OpenSSL does not prompt on the terminal.
    secret = config.text(password)
    cert_path = path_text(config.text(cert))
    try:
        context.load_cert_chain(cert_path, path_text(config.text(key)), lambda: secret)
    except (OSError, ValueError) as error:
        raise TlsError(f"Failed to load certificate: {cert_path}: {error}") from None


def load_authorities(context: ssl.SSLContext, config: Config) -> None:
    """Load the trusted CA certificates, if any are configured."""
    file = path_text(config.settings.tls_ca_cert_file) or None
    directory = path_text(config.settings.tls_ca_cert_dir) or None
    if file is None and directory is None:
        if (
            context.verify_mode != ssl.CERT_NONE
            or config.settings.tls_cluster
            or config.settings.tls_replication
        ):
            raise TlsError(
                "Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, "
                "tls-replication or tls-auth-clients are enabled!"
            )
        return
    try:
        context.load_verify_locations(file, directory)
    except (OSError, ValueError) as error:
        raise TlsError(f"Failed to configure CA certificate(s) file/directory: {error}") from None


def path_text(path: bytes) -> str:
    return path.decode("utf-8", "surrogateescape")


def new_transport(context: object) -> TlsTransport:
    """A TLS transport for an accepted connection, with a context from server_context()."""
    assert isinstance(context, ssl.SSLContext)
    return TlsTransport(context)


def new_outgoing_transport(context: object) -> TlsTransport:
    """A TLS transport for an outgoing connection, with a context from client_context()."""
    assert isinstance(context, ssl.SSLContext)
    return TlsTransport(context, False)
