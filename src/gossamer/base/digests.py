"""SHA-1 and SHA-256, for script IDs, passwords and DEBUG DIGEST.

hashlib is imported lazily: it loads OpenSSL, 3 MB of memory that most servers never need.
"""


def sha1(data: bytes) -> bytes:
    """The 20-byte SHA-1, as an identifier only: it is not collision-resistant."""
    import hashlib

    return hashlib.sha1(data, usedforsecurity=False).digest()


def sha256(data: bytes) -> bytes:
    import hashlib

    return hashlib.sha256(data).digest()


class Digest:
    """The running state of DEBUG DIGEST."""

    def __init__(self) -> None:
        self.state = bytes(20)

    def combine(self, data: bytes) -> None:
        """Add data order-independently."""
        digest = sha1(data)
        self.state = bytes([a ^ b for a, b in zip(self.state, digest, strict=True)])

    def mix(self, data: bytes) -> None:
        """Add data order-dependently."""
        self.combine(data)
        self.state = sha1(self.state)

    def combine_pairs(self, flat: list[bytes]) -> None:
        """Add name, value, name, value ... independently of the order of the pairs."""
        for i in range(0, len(flat), 2):
            pair = Digest()
            pair.mix(flat[i])
            pair.mix(flat[i + 1])
            self.combine(pair.state)
