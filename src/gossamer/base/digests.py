"""SHA-1 and SHA-256, for scripts' names, passwords and DEBUG DIGEST.

Owns: when hashlib is imported. It brings OpenSSL with it, 3 MB of memory that most servers never need.
"""


def sha1(data: bytes) -> bytes:
    """Twenty bytes that name the data; no protection against those who want two texts with one name."""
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
        """Add data in a way that forgets the order."""
        digest = sha1(data)
        self.state = bytes([a ^ b for a, b in zip(self.state, digest, strict=True)])

    def mix(self, data: bytes) -> None:
        """Add data in a way that remembers the order."""
        self.combine(data)
        self.state = sha1(self.state)

    def combine_pairs(self, flat: list[bytes]) -> None:
        """Add name, value, name, value ... in a way that forgets the order of the pairs."""
        for i in range(0, len(flat), 2):
            pair = Digest()
            pair.mix(flat[i])
            pair.mix(flat[i + 1])
            self.combine(pair.state)
