"""One connection's TLS: from ciphertext to plaintext and back.

Owns: the handshake's progress. Must not know sockets. The event loop moves the bytes:

    plaintext = transport.receive(what arrived)     then send transport.output()
    send transport.send(reply)

Invariants: plaintext sent during the handshake is buffered and encrypted once it completes; after a TlsError the
output may hold an alert that should be sent before closing the connection.
"""

import ssl
from collections.abc import Callable
from typing import Any, Final, final

from mypy_extensions import i64

from gossamer.server.network.connection import TlsError, Transport

READ_CHUNK_BYTES: Final = 64 * 1024


@final
class TlsTransport(Transport):
    """One connection's TLS state. `established`: the handshake is complete; `ended`: the peer sends no more."""

    def __init__(self, context: ssl.SSLContext, server_side: bool = True) -> None:
        super().__init__()
        self.arriving: ssl.MemoryBIO = ssl.MemoryBIO()
        leaving = ssl.MemoryBIO()
        self.object: ssl.SSLObject = context.wrap_bio(self.arriving, leaving, server_side=server_side)
        # Bypass SSLObject.read() and write(), which are only Python wrappers around _sslobj.
        session: Any = getattr(self.object, "_sslobj", self.object)
        self.decrypted: Callable[[int], bytes] = session.read
        self.put_plaintext: Callable[[bytes | memoryview], int] = session.write
        self.put_ciphertext: Callable[[bytes], int] = self.arriving.write
        self.take_ciphertext: Callable[[], bytes] = leaving.read
        self.waiting: list[bytes] = []
        self.established: bool = False
        self.ended = False
        self.closed: bool = False

    def start(self) -> bytes:
        self.continue_handshake()
        return self.output()

    def is_established(self) -> bool:
        return self.established

    def receive(self, ciphertext: bytes) -> bytes:
        """Decrypt received bytes (empty during the handshake); call output() afterwards.

        Raises TlsError if the peer violates the protocol or is rejected.
        """
        self.put_ciphertext(ciphertext)
        if not self.established and not self.continue_handshake():
            return b""
        pieces: list[bytes] = []
        size: i64 = min(max(len(ciphertext), 256), READ_CHUNK_BYTES)  # allocated for each read
        try:
            while True:
                piece = self.decrypted(size)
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

    def continue_handshake(self) -> bool:
        """Advance the handshake with the bytes received; True when it is complete."""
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
        """Encrypt, and return the ciphertext together with any other pending output."""
        if not self.established:
            self.waiting.append(plaintext)
        elif not self.closed:
            self.encrypt(plaintext)
        return self.output()

    def encrypt(self, plaintext: bytes) -> None:
        written = self.put_plaintext(plaintext) if plaintext else 0
        while written < len(plaintext):
            written += self.put_plaintext(memoryview(plaintext)[written:])

    def output(self) -> bytes:
        """What is to be sent to the peer now: handshake, alerts, session tickets."""
        return self.take_ciphertext()

    def close(self) -> bytes:
        """The close_notify alert; the connection may be closed once it is sent."""
        if self.established and not self.closed:
            self.closed = True
            try:
                self.object.unwrap()
            except ssl.SSLError:
                pass  # the peer's close_notify is not required
        return self.output()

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
    """A short form of OpenSSL's error reason."""
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"certificate verify failed: {error.verify_message}"
    return (error.reason or str(error)).lower().replace("_", " ")
