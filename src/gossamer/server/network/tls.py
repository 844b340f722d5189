"""TLS: contexts made from the tls-* directives, and a transport from ciphertext to plaintext and back.

Owns: what each directive means to OpenSSL; the handshake's progress.
Must not know: sockets. The event loop moves the bytes:

    plaintext = transport.receive(what arrived)     then send transport.output()
    send transport.send(reply)

Invariants: plaintext given before the handshake is over is kept and encrypted when it is; after a TlsError
the output may hold an alert that is worth sending before the connection is closed.
"""

import ssl
from typing import Any, Final

from gossamer.config.config import Config
from gossamer.server.network.connection import TlsError, Transport

READ_CHUNK_BYTES: Final = 64 * 1024

_PROTOCOLS: Final = (
    (b"tlsv1", ssl.TLSVersion.TLSv1, ssl.OP_NO_TLSv1),
    (b"tlsv1.1", ssl.TLSVersion.TLSv1_1, ssl.OP_NO_TLSv1_1),
    (b"tlsv1.2", ssl.TLSVersion.TLSv1_2, ssl.OP_NO_TLSv1_2),
    (b"tlsv1.3", ssl.TLSVersion.TLSv1_3, ssl.OP_NO_TLSv1_3),
)
_DEFAULT_PROTOCOLS: Final = (b"tlsv1.2", b"tlsv1.3")
_VERIFY: Final = {b"no": ssl.CERT_NONE, b"yes": ssl.CERT_REQUIRED, b"optional": ssl.CERT_OPTIONAL}


def server_context(config: Config) -> ssl.SSLContext:
    """For connections that are accepted; raises TlsError with the line for the log."""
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
    """For connections to primaries and cluster nodes: their certificates are checked by authority, not by host name."""
    context = base_context(config, ssl.PROTOCOL_TLS_CLIENT)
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


def base_context(config: Config, protocol: "ssl._SSLMethod") -> ssl.SSLContext:
    """Versions and ciphers, the same for both directions."""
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
    return context


def set_protocols(context: ssl.SSLContext, wanted: list[bytes]) -> None:
    """The versions from the lowest to the highest that is named, without those between that are not."""
    known = [name for name, _, _ in _PROTOCOLS]
    if any(name not in known for name in wanted):
        raise TlsError(
            "Invalid tls-protocols specified. "
            "Use a combination of 'TLSv1', 'TLSv1.1', 'TLSv1.2' and 'TLSv1.3'."
        )
    places = [known.index(name) for name in wanted]
    context.minimum_version = _PROTOCOLS[min(places)][1]
    context.maximum_version = _PROTOCOLS[max(places)][1]
    for place in range(min(places), max(places)):
        if place not in places:
            context.options |= _PROTOCOLS[place][2]


def set_ciphersuites(context: ssl.SSLContext, suites: str) -> None:
    """The suites of TLS 1.3; raises TlsError where Python cannot set them, as the directive must not be ignored."""
    setter = getattr(context, "set_ciphersuites", None)
    if setter is None:
        raise TlsError("Failed to configure ciphersuites: this version of Python cannot set tls-ciphersuites")
    try:
        setter(suites)
    except ssl.SSLError:
        raise TlsError(f"Failed to configure ciphersuites: {suites}") from None


def load_certificate(context: ssl.SSLContext, config: Config, cert: str, key: str, password: str) -> None:
    """The certificate and key that three directives name."""
    for name in (cert, key):
        if not config.text(name):
            raise TlsError(f"No {name} configured!")
    # Without a passphrase the answer is an empty one, lest OpenSSL asks on the terminal.
    secret = config.text(password)
    cert_path = path_text(config.text(cert))
    try:
        context.load_cert_chain(cert_path, path_text(config.text(key)), lambda: secret)
    except (OSError, ValueError) as error:
        raise TlsError(f"Failed to load certificate: {cert_path}: {error}") from None


def load_authorities(context: ssl.SSLContext, config: Config) -> None:
    """Load the authorities whose certificates are trusted; none without a directive."""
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


class TlsTransport(Transport):
    """One connection's TLS state. `established`: the handshake is over; `ended`: the peer sends no more."""

    def __init__(self, context: ssl.SSLContext, server_side: bool = True) -> None:
        super().__init__()
        self.arriving = ssl.MemoryBIO()
        self.leaving = ssl.MemoryBIO()
        self.object = context.wrap_bio(self.arriving, self.leaving, server_side=server_side)
        self.waiting: list[bytes] = []
        self.established = False
        self.ended = False
        self.closed = False

    def start(self) -> bytes:
        self.shake_hands()
        return self.output()

    def is_established(self) -> bool:
        return self.established

    def receive(self, ciphertext: bytes) -> bytes:
        """The plaintext in what arrived (empty while the handshake goes on); then call output().

        Raises TlsError if the peer breaks the protocol or is refused.
        """
        self.arriving.write(ciphertext)
        if not self.established and not self.shake_hands():
            return b""
        pieces: list[bytes] = []
        size = min(max(len(ciphertext), 256), READ_CHUNK_BYTES)  # so much is allocated for each read
        try:
            while True:
                piece = self.object.read(size)
                if not piece:
                    self.ended = True
                    break
                pieces.append(piece)
                if len(piece) < size and not self.arriving.pending:
                    break  # another read would only raise, which costs more than decrypting
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self.ended = True
        except ssl.SSLError as error:
            raise TlsError(reason_of(error)) from None
        return pieces[0] if len(pieces) == 1 else b"".join(pieces)

    def shake_hands(self) -> bool:
        """Go on with the handshake as far as the bytes reach; True when it is over."""
        try:
            self.object.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLError as error:
            raise TlsError(reason_of(error)) from None
        self.established = True
        for plaintext in self.waiting:
            self.encrypt(plaintext)
        self.waiting = []
        return True

    def send(self, plaintext: bytes) -> bytes:
        """The ciphertext to send for it, with whatever else is to be sent."""
        if not self.established:
            self.waiting.append(plaintext)
        elif not self.closed:
            self.encrypt(plaintext)
        return self.output()

    def encrypt(self, plaintext: bytes) -> None:
        written = self.object.write(plaintext) if plaintext else 0
        while written < len(plaintext):
            written += self.object.write(memoryview(plaintext)[written:])

    def output(self) -> bytes:
        """What is to be sent to the peer now: handshake, alerts, session tickets."""
        return self.leaving.read() if self.leaving.pending else b""

    def close(self) -> bytes:
        """The bytes that say goodbye; the connection may be closed once they are sent."""
        if self.established and not self.closed:
            self.closed = True
            try:
                self.object.unwrap()
            except ssl.SSLError:
                pass  # the peer has not said goodbye yet, and need not
        return self.output()

    def peer_certificate(self) -> bytes | None:
        """The peer's certificate in DER, if it showed one."""
        return self.object.getpeercert(True)

    def peer_names(self, field: bytes) -> list[bytes]:
        if field == b"off" or not self.object.server_side:
            return []
        certificate: Any = self.object.getpeercert() or {}
        pairs = [pair for part in certificate.get("subject", ()) for pair in part]
        pairs += certificate.get("subjectAltName", ())
        wanted = "URI" if field == b"URI" else "commonName"
        return [name.encode() for kind, name in pairs if kind == wanted]

    def describe(self) -> str:
        """Version and cipher in use, for the log."""
        cipher = self.object.cipher()
        return f"{self.object.version()} {cipher[0] if cipher else 'no cipher'}"


def reason_of(error: ssl.SSLError) -> str:
    """OpenSSL's reason in few words."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verify failed: {error.verify_message}"
    return (error.reason or str(error)).lower().replace("_", " ")


def new_transport(context: object) -> TlsTransport:
    """TLS for an accepted connection under a context that server_context() made."""
    assert isinstance(context, ssl.SSLContext)
    return TlsTransport(context)


def new_outgoing_transport(context: object) -> TlsTransport:
    """TLS for a connection that this side opens, under a context that client_context() made."""
    assert isinstance(context, ssl.SSLContext)
    return TlsTransport(context, False)
