"""Phrases, SLOP and the distance between terms. Each list has one term's word positions in a document, last first."""

from mypy_extensions import i64


def within_in_order(terms: list[list[int]], slop: i64) -> bool:
    """Whether the terms occur in order with at most `slop` other words among them. Consumes the lists."""
    count: i64 = len(terms)
    starts = terms[0]
    while starts:
        first: i64 = starts.pop()
        last: i64 = first
        for number in range(1, count):
            positions = terms[number]
            while positions and positions[-1] <= last:
                positions.pop()
            if not positions:
                return False
            last = positions[-1]
            if last - first - number > slop:
                break
        else:
            return True
    return False


def within_any_order(terms: list[list[int]], slop: i64) -> bool:
    """within_in_order() for any order."""
    while True:
        earliest = terms[0]
        last: i64 = 0
        for positions in terms:
            if positions[-1] < earliest[-1]:
                earliest = positions
            if positions[-1] > last:
                last = positions[-1]
        first: i64 = earliest.pop()
        if first != last and last - first - (len(terms) - 1) <= slop:
            return True
        if not earliest:
            return False


def gap(left: list[int], right: list[int]) -> i64:
    """The least distance between two terms. The search stops at the first distance of 0 or 1."""
    i: i64 = len(left) - 1
    j: i64 = len(right) - 1
    least: i64 = 0x7FFFFFFF
    while i >= 0 and j >= 0 and least > 1:
        difference: i64 = left[i] - right[j]
        if difference < 0:
            difference = -difference
            i -= 1
        else:
            j -= 1
        least = min(least, difference)
    return least
