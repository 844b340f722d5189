"""The INFO field `recovery_progress`: what a server does after a start or in a sync, and how far it has come.

    a start:      checking (a quorum member's log) -> loading -> catching-up
    a full sync:  waiting -> receiving -> checking -> loading -> rewriting (the AOF) -> catching-up

Only a quorum member knows its primary's offset, and so reports `catching-up`, with offsets in place of sizes.
A total of 0 is unknown. Whoever waits for a server goes on waiting while the field changes.
"""

from mypy_extensions import i64

from gossamer.persistence.aof_rewrite import FIRST_REWRITE
from gossamer.replication.primary_link import ASKED_PSYNC, HANDSHAKE, TRANSFER
from gossamer.replication.quorum.service import QuorumService


def progress(phase: bytes, done_bytes: i64, total_bytes: i64) -> bytes:
    return b"phase=%b,done_bytes=%d,total_bytes=%d" % (phase, done_bytes, max(total_bytes, 0))


def recovery_progress(quorum: QuorumService) -> bytes:
    """Empty if the server is not recovering."""
    persistence, link = quorum.persistence, quorum.link
    log_check = quorum.repair.check
    if log_check is not None:
        return progress(b"checking", log_check.read_bytes, log_check.total_bytes)
    check = quorum.sync.check
    if check is not None:
        return progress(b"checking", check.reader.stored_offset(), link.taken_bytes)
    loading = persistence.loading or quorum.sync.loading
    if loading is not None:
        return progress(b"loading", loading.loaded_bytes(), loading.total_bytes)
    if link.state == TRANSFER and link.header_seen:
        return progress(b"receiving", link.taken_bytes, link.snapshot_bytes)
    if link.state == TRANSFER or (link.state == HANDSHAKE and ASKED_PSYNC in link.asked):
        return progress(b"waiting", 0, 0)
    if persistence.rewrites.state == FIRST_REWRITE and (link.has_primary() or quorum.is_on()):
        return progress(b"rewriting", persistence.rewrites.new_base_bytes(), 0)
    target: i64 = quorum.catch_up_target()
    return progress(b"catching-up", quorum.log.offset(), target) if target else b""
