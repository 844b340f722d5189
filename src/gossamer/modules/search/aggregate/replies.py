"""The rows of an aggregation as a reply."""

from gossamer.modules.search.aggregate.cursors import Row
from gossamer.modules.search.aggregate.values import to_text
from gossamer.resp.writer import ReplyWriter


def write_rows(reply: ReplyWriter, total: int, rows: list[Row], warnings: list[bytes]) -> None:
    if reply.protocol == 2:
        write_rows_as_arrays(reply, total, rows, warnings)
        return
    reply.raw(
        b"%%5\r\n+attributes\r\n*0\r\n+total_results\r\n:%d\r\n+format\r\n+STRING\r\n+results\r\n" % total
    )
    reply.array(len(rows))
    for row in rows:
        reply.raw(b"%2\r\n+extra_attributes\r\n")
        reply.map(len(row))
        write_row(reply, row)
        reply.raw(b"+values\r\n*0\r\n")
    reply.simple(b"warning")
    reply.bulk_array(warnings)


def write_rows_as_arrays(reply: ReplyWriter, total: int, rows: list[Row], warnings: list[bytes]) -> None:
    """The form of RESP2, and of valkey-search in both protocols. It has no place for warnings."""
    reply.array(len(rows) + 1)
    reply.integer(total)
    for row in rows:
        reply.array(2 * len(row))
        write_row(reply, row)


def write_row(reply: ReplyWriter, row: Row) -> None:
    """The names and values, without a header."""
    for name, value in row.items():
        reply.bulk(name)
        if type(value) is tuple:
            reply.bulk_array(list(map(to_text, value)))
        else:
            reply.bulk_or_null(None if value is None else to_text(value))
