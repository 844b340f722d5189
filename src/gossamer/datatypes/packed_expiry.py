"""Expire times across a whole packed table: the sweep for what is due, the live keys, the mean.

Shares the layout of packed_table.py. A table knows the earliest expire time of each bucket and (except during
a sweep) of all. So a sweep reads only buckets with a due entry, and a table without due entries costs
nothing.
"""

from mypy_extensions import i64

from gossamer.datatypes.packed_table import NEVER, PackedTable


def sweep(table: PackedTable, now_ms: i64, buckets: i64, keys: list[bytes]) -> bool:
    """Look for entries whose expire time is before now, in at most `buckets` more buckets.

    Appends the keys of the first bucket that has any; the caller must remove them. False when nothing more
    can be due; else the next call goes on from here. (Removing keys shrinks the table, which can move due
    entries to buckets that were passed already: then the next call begins at the first bucket again.)
    """
    at: i64 = table.sweep_at
    n: i64 = len(table.earliest)
    if at == 0:
        if table.earliest_of_all >= now_ms:
            return False
        table.sweep_earliest = NEVER
        table.earliest_of_all = NEVER
    end: i64 = at + buckets
    if end > n:
        end = n
    found: bool = False
    while at < end and not found:
        earliest: i64 = table.earliest[at]
        if earliest < now_ms:
            earliest = collect_expired(table, at, now_ms, keys)
            found = len(keys) > 0
        if earliest < table.sweep_earliest:
            table.sweep_earliest = earliest
        at += 1
    if at < n:
        table.sweep_at = at
        return True
    table.sweep_at = 0
    if table.sweep_earliest < table.earliest_of_all:
        table.earliest_of_all = table.sweep_earliest
    return table.earliest_of_all < now_ms


def collect_expired(table: PackedTable, index: i64, now_ms: i64, keys: list[bytes]) -> i64:
    """Append the keys of bucket `index` that are due; answer the earliest expire time of the others."""
    earliest: i64 = NEVER
    there: bool = table.cursor_to_first(index)
    while there:
        expire: i64 = table.at_expire
        if expire != 0:
            if expire < now_ms:
                keys.append(table.found_key())
            elif expire < earliest:
                earliest = expire
        there = table.cursor_to_next()
    table.earliest[index] = earliest
    return earliest


def average_expire_ms(table: PackedTable, wanted_buckets: i64) -> i64:
    """Mean expire time of the entries that have one in the first buckets with any; NEVER without any."""
    total: float = 0.0
    count: i64 = 0
    index: i64 = 0
    while index < i64(len(table.earliest)) and wanted_buckets > 0:
        if table.earliest[index] != NEVER:
            wanted_buckets -= 1
            there: bool = table.cursor_to_first(index)
            while there:
                if table.at_expire != 0:
                    total += float(table.at_expire)
                    count += 1
                there = table.cursor_to_next()
        index += 1
    return i64(total / float(count)) if count else NEVER


def live_keys_in(table: PackedTable, index: i64, now_ms: i64, keys: list[bytes]) -> None:
    """Append those keys of bucket `index` whose expire time is not before now."""
    there: bool = table.cursor_to_first(index)
    while there:
        if table.at_expire == 0 or table.at_expire >= now_ms:
            keys.append(table.found_key())
        there = table.cursor_to_next()
