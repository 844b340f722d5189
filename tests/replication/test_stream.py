"""The replication stream matches redis-server's for the same writes, and its ids match only true prefixes."""

from gossamer.replication.stream import NO_ID, ReplicationStream


def told(stream: ReplicationStream) -> bytes:
    stream.seal()
    backlog = stream.backlog
    assert backlog is not None
    return b"".join(backlog.blocks)


def test_a_database_is_selected_once() -> None:
    stream = ReplicationStream(b"a" * 40)
    stream.open(1000)
    stream.feed(0, [b"SET", b"k", b"v"])
    stream.feed(0, [b"DEL", b"k"])
    stream.feed(3, [b"DEL", b"k"])
    assert told(stream) == (
        b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n"
        b"*2\r\n$6\r\nSELECT\r\n$1\r\n3\r\n*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n"
    )


def test_offsets_count_every_byte_also_those_not_sealed() -> None:
    stream = ReplicationStream(b"a" * 40)
    stream.open(1000)
    stream.feed_ping()
    assert stream.offset() == 14
    stream.seal()
    stream.feed_acknowledgement_request()
    assert stream.offset() == 14 + 37
    stream.close()
    assert stream.offset() == 51
    stream.open(1000)
    assert stream.backlog is not None and stream.backlog.first == 52


def test_a_promoted_history_accepts_offsets_up_to_the_promotion_only() -> None:
    stream = ReplicationStream(b"a" * 40)
    stream.open(1000)
    stream.feed_ping()
    stream.promote(b"b" * 40)
    assert stream.shares_history(b"a" * 40, 15)
    assert not stream.shares_history(b"a" * 40, 16)
    assert stream.shares_history(b"b" * 40, 16)
    stream.change_id(b"c" * 40)
    assert stream.second_id == NO_ID
    assert not stream.shares_history(b"a" * 40, 1)
