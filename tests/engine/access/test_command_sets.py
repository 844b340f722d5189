"""A user's commands take little memory, whether or not other users have the same."""

import tracemalloc

from support.in_process.engines import new_client


def test_a_user_takes_a_few_kilobytes():
    client = new_client()
    names = [name for name in client.answer("ACL", "CAT", "write") if name != b"set"][:100]
    tracemalloc.start()
    try:
        for name in names:
            assert not client.call("ACL", "SETUSER", name, "~*", "+@all", "-@dangerous", b"-" + name).is_error
        used_bytes = tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert used_bytes < 4000 * len(names)
    assert client.call("ACL", "DRYRUN", names[0], "SET", "k", "v").raw == b"+OK\r\n"
    assert b"no permissions" in client.call("ACL", "DRYRUN", names[0], "FLUSHALL").raw
