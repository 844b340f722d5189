"""What must be equal in the replies of a sharded cluster and of one server.

That server is a cluster of one shard, because a standalone server orders ties by the time of indexing.
"""

import os
import re

PAGES_MAX = 4  # then the cursor is deleted
UNAVAILABLE = (b"-TRYAGAIN", b"-CLUSTERDOWN", b"-LOADING", b"-MASTERDOWN")
# If an expression fails for several rows, the error may be that of any of them.
OF_A_ROW = re.compile(rb"-(Error converting string|Could not convert value|\w+: has no value)")


class Difference(AssertionError):
    pass


def entries(reply):
    return {name.value: value for name, value in zip(reply.items()[::2], reply.items()[1::2], strict=True)}


def conversation(argv):
    """Yields the commands of a query and takes their replies. Returns those, without cursor numbers and times."""
    reply = yield argv
    if reply.is_error:
        return [b"-the error of a row" if OF_A_ROW.match(reply.raw) else reply.raw]
    items = reply.items()
    if argv[0] == "FT.INFO":
        return [entries(reply)[b"num_docs"].raw]
    if argv[0] == "FT.PROFILE":
        return [items[1 if reply.kind == b"%" else 0].raw]
    if "WITHCURSOR" not in argv:
        return [reply.raw.partition(b"+execution_time\r\n")[0]]
    if items[0].items():
        parts, cursors = [items[0].raw], [items[1].value]
    else:  # FT.HYBRID's two cursors
        parts = [item.raw for item in items if item.kind != b":"]
        cursors = [item.value for item in items if item.kind == b":"]
    for cursor in cursors:
        for page in range(PAGES_MAX + 1):
            if not cursor:
                break
            count = ["COUNT", 25] * (page == 1)
            reply = yield ["FT.CURSOR", "DEL" if page == PAGES_MAX else "READ", argv[1], cursor, *count]
            if reply.is_error:
                return [*parts, reply.raw]
            rows, cursor = (reply.items()[0], reply.items()[1].value) if reply.items() else (reply, 0)
            parts.append(rows.raw)
    return parts


def converse(argv, call):
    """The result of conversation(), with a function that waits for each reply."""
    steps, reply = conversation(argv), None
    try:
        while True:
            reply = call(*steps.send(reply))
    except StopIteration as end:
        return end.value


def check(argv, found, expected, context=""):
    if found != expected:
        found, expected = b"".join(found), b"".join(expected)
        start = max(0, len(os.path.commonprefix([found, expected])) - 120)
        raise Difference(
            f"{argv}\n  {context}, from byte {start}\n"
            f"  shards:     {found[start : start + 400]!r}\n  one server: {expected[start : start + 400]!r}"
        )
