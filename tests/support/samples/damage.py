"""Ways in which a disk damages a file. Each takes the content, and returns the new content, or None for a lost file."""

BLOCK_BYTES = 64  # small, so that short files have several blocks


def flipped_bit(content, rng):
    at = rng.randrange(len(content))
    return content[:at] + bytes([content[at] ^ 1 << rng.randrange(8)]) + content[at + 1 :]


def zeroed_block(content, rng):
    at = rng.randrange(0, len(content), BLOCK_BYTES)
    return (content[:at] + bytes(BLOCK_BYTES) + content[at + BLOCK_BYTES :])[: len(content)]


def lost_block(content, rng):
    at = rng.randrange(0, len(content), BLOCK_BYTES)
    return content[:at] + content[at + BLOCK_BYTES :]


def zeroed_end(content, rng):
    return lost_end(content, rng).ljust(len(content), b"\0")


def lost_end(content, rng):
    return content[: rng.randrange(0, len(content), BLOCK_BYTES)]


def lost_file(content, rng):
    return None


DAMAGES = (flipped_bit, zeroed_block, lost_block, zeroed_end, lost_end, lost_file)
