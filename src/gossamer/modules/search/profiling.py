"""FT.PROFILE: a query's reply, its total time, and how many documents each operator produced."""

from typing import Any

from gossamer.engine.engine import Caller
from gossamer.modules.api import CommandError
from gossamer.modules.search.arguments import Arguments
from gossamer.modules.search.catalog import catalog_of, waits_for_index
from gossamer.modules.search.operators import Operator
from gossamer.modules.search.query import Result
from gossamer.modules.search.replies import flattened, write_tree
from gossamer.modules.search.schema import load_part
from gossamer.modules.search.searching import search
from gossamer.modules.search.valkey_clients import expects_valkey

_UNTIMED = 0.0  # steps are not timed, but clients read the reply by position and need the field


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


def _report(result: Result, elapsed_ms: float, limited: bool, protocol: int) -> Any:
    redis_8 = result.planner.options.redis_8
    flat = protocol == 2 and not redis_8
    tree = _describe(result.root, limited, flat)
    if result.is_knn:
        children = [] if result.root.kind == b"WILDCARD" else [tree]
        tree = _with_children({"Type": "VECTOR", "Time": _UNTIMED, "Counter": result.count}, children, flat)
    report = {
        "Total profile time": elapsed_ms,
        "Parsing time": _UNTIMED,
        "Pipeline creation time": _UNTIMED,
        "Warning": [] if flat else "None",
        "Iterators profile": tree if redis_8 else [tree],
        "Result processors profile": [{"Type": "Index", "Time": _UNTIMED, "Counter": result.count}],
    }
    if flat:
        return [
            [name, *value] if isinstance(value, list) else [name, value] for name, value in report.items()
        ]
    return {"Shards": [report], "Coordinator": {}} if redis_8 else report


def profile(session: Caller, argv: list[bytes]) -> None:
    kind = argv[2].upper()
    if kind not in (b"SEARCH", b"AGGREGATE"):
        raise CommandError(b"No `SEARCH` or `AGGREGATE` provided")
    args = Arguments(argv, 3)
    limited = args.accept(b"LIMITED")
    if not args.accept(b"QUERY") or not args.more():
        raise CommandError(b"The QUERY keyword is expected")
    if kind == b"AGGREGATE" and b"WITHCURSOR" in [word.upper() for word in argv[args.at + 1 :]]:
        raise CommandError(b"FT.PROFILE does not support cursor")
    if waits_for_index(session, argv, argv[4:]):
        return
    run = search if kind == b"SEARCH" else load_part("aggregate.command").aggregate
    reply, catalog, clock = session.reply, catalog_of(session), session.engine.loop_state.clock
    redis_8 = session.limits.compat.search_of_redis_8
    protocol = 2 if expects_valkey(session) else reply.protocol
    start = len(reply.out)
    reply.raw(b"*2\r\n" if protocol == 2 else b"%2\r\n+Results\r\n" if redis_8 else b"")
    results: list[Any] = []
    catalog.profiled = results
    started_us = clock.now_us()
    try:
        run(session, [b"FT." + kind, argv[1], *argv[args.at :]])
        report = _report(results[0], (clock.now_us() - started_us) / 1000, limited, protocol)
    finally:
        catalog.profiled = None
        results.clear()  # breaks a reference cycle: the result refers to this list
    if protocol == 3:
        if not redis_8 and not reply.is_discarding:
            reply.out[start + 1] += 1  # the profile is one more entry of the query's map
        reply.simple(b"Profile" if redis_8 else b"profile")
    write_tree(reply, report)
