"""FT.PROFILE: a query's reply, its total time, and how many documents each operator produced."""

from typing import Any

from gossamer.engine.engine import Caller
from gossamer.modules.api import CommandError
from gossamer.modules.search.arguments import Arguments
from gossamer.modules.search.catalog import catalog_of, waits_for_index
from gossamer.modules.search.queries.operators import Operator
from gossamer.modules.search.queries.query import Result
from gossamer.modules.search.replies import flattened, write_tree
from gossamer.modules.search.schema import load_part
from gossamer.modules.search.searching import search
from gossamer.modules.search.valkey.clients import expects_valkey, is_glide
from gossamer.resp.writer import ReplyWriter

_UNTIMED = 0.0  # steps are not timed, but clients read the reply by position and need the field

Counted = tuple[Any, int]  # a server's tree of operators, and its number of matches


def _with_children(entries: dict[str, Any], children: list[Any], flat: bool) -> Any:
    if not children:
        return entries
    return (
        [*flattened(entries), "Child iterators", *children]
        if flat
        else {**entries, "Child iterators": children}
    )


def _describe(operator: Operator, limited: bool, flat: bool) -> Any:
    entries: dict[str, Any] = {"Type": operator.kind}
    if operator.kind == b"UNION":
        entries["Query type"] = operator.label or b"UNION"
    elif operator.label:
        entries["Term"] = operator.label
    entries |= {"Time": _UNTIMED, "Counter": operator.produced}
    if not operator.children:
        return {**entries, "Size": operator.estimate}
    if limited and operator.label:
        return {
            **entries,
            "Child iterators": f"The number of iterators in the union is {len(operator.children)}",
        }
    return _with_children(entries, [_describe(child, limited, flat) for child in operator.children], flat)


def counted(result: Result, limited: bool, flat: bool) -> Counted:
    tree = _describe(result.root, limited, flat)
    if result.is_knn:
        children = [] if result.root.kind == b"WILDCARD" else [tree]
        tree = _with_children({"Type": "VECTOR", "Time": _UNTIMED, "Counter": result.count}, children, flat)
    return tree, result.count


class Style:
    """The layout of the reply, which depends on the protocol and the emulated release."""

    def __init__(self, session: Caller) -> None:
        self.redis_8 = session.limits.compat.search_of_redis_8
        self.protocol = 2 if expects_valkey(session) else session.reply.protocol
        self.is_flat = self.protocol == 2 and not self.redis_8
        self.only_numbers = is_glide(session)  # it rejects any other entry

    def begin(self, reply: ReplyWriter) -> int:
        """Write what precedes the query's own reply. Returns the position for finish()."""
        start = len(reply.out)
        reply.raw(b"*2\r\n" if self.protocol == 2 else b"%2\r\n+Results\r\n" if self.redis_8 else b"")
        return start

    def report(self, trees: Any, count: int, elapsed_ms: float) -> dict[str, Any]:
        return {
            "Total profile time": elapsed_ms,
            "Parsing time": _UNTIMED,
            "Pipeline creation time": _UNTIMED,
            "Warning": [] if self.is_flat else "None",
            "Iterators profile": trees,
            "Result processors profile": [{"Type": "Index", "Time": _UNTIMED, "Counter": count}],
        }

    def finish(self, reply: ReplyWriter, start: int, shards: list[Counted], elapsed_ms: float) -> None:
        matches = sum(count for _, count in shards)
        if self.only_numbers:
            write_tree(reply, [["Total profile time", elapsed_ms], ["Matches", float(matches)]])
            return
        if self.protocol == 3:
            if not self.redis_8 and not reply.is_discarding:
                reply.out[start + 1] += 1  # the profile is one more entry of the query's map
            reply.simple(b"Profile" if self.redis_8 else b"profile")
        if self.redis_8:
            reports = [self.report(tree, count, elapsed_ms) for tree, count in shards]
            write_tree(reply, {"Shards": reports, "Coordinator": {}})
            return
        report = self.report([tree for tree, _ in shards], matches, elapsed_ms)
        rows = [
            [name, *value] if isinstance(value, list) else [name, value] for name, value in report.items()
        ]
        write_tree(reply, rows if self.is_flat else report)


def parse(argv: list[bytes]) -> tuple[bool, list[bytes]]:
    """Whether the profile is LIMITED, and the query as a command of its own."""
    kind = argv[2].upper()
    if kind not in (b"SEARCH", b"AGGREGATE"):
        raise CommandError(b"No `SEARCH` or `AGGREGATE` provided")
    args = Arguments(argv, 3)
    limited = args.accept(b"LIMITED")
    if not args.accept(b"QUERY") or not args.more():
        raise CommandError(b"The QUERY keyword is expected")
    if kind == b"AGGREGATE" and b"WITHCURSOR" in [word.upper() for word in argv[args.at + 1 :]]:
        raise CommandError(b"FT.PROFILE does not support cursor")
    return limited, [b"FT." + kind, argv[1], *argv[args.at :]]


def profile(session: Caller, argv: list[bytes]) -> None:
    limited, inner = parse(argv)
    if waits_for_index(session, argv, argv[4:]):
        return
    run = search if inner[0] == b"FT.SEARCH" else load_part("aggregate.command").aggregate
    catalog, clock = catalog_of(session), session.engine.loop_state.clock
    style = Style(session)
    start = style.begin(session.reply)
    results: list[Any] = []
    catalog.profiled = results
    started_us = clock.now_us()
    try:
        run(session, inner)
        elapsed_ms = (clock.now_us() - started_us) / 1000
        style.finish(session.reply, start, [counted(results[0], limited, style.is_flat)], elapsed_ms)
    finally:
        catalog.profiled = None
        results.clear()  # breaks a reference cycle: the result refers to this list
