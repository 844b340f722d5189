"""The arguments of FT.HYBRID that follow its SEARCH, VSIM and COMBINE clauses."""

from collections.abc import Callable
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.base.numbers import INT64_MAX
from gossamer.modules.search.aggregate.plan import Plan
from gossamer.modules.search.aggregate.steps import Load, SortAndLimit
from gossamer.modules.search.queries.options import QueryOptions

_QUERY_OPTIONS: Final = (b"PARAMS", b"TIMEOUT", b"DIALECT")
_PLAN_OPTIONS: Final = (b"WITHCURSOR", b"COUNT", b"MAXIDLE", b"FORMAT")
_SEARCH_OPTIONS: Final = (b"ALLSHARDS", b"SOMESHARDS", b"CONSISTENT", b"INCONSISTENT")


class HybridPlan(Plan):
    """The steps of FT.AGGREGATE, except that only LIMIT and MAX drop rows, and that ten are returned by default.

    Clients send SORTBY, FILTER and LIMIT in this order, and expect the filter to see every row.
    """

    def __init__(
        self, argv: list[bytes], at: int, options: QueryOptions, below: Callable[[int], int]
    ) -> None:
        self.search_options: list[bytes] = []  # for both subqueries
        self.unsorted = False
        super().__init__(list(argv), options, below, at)
        self.loads = any(isinstance(step, Load) for step in self.steps)
        arrangements = [step for step in self.steps if isinstance(step, SortAndLimit)]
        if self.unsorted and any(step.keys for step in arrangements):
            raise CommandError(b"NOSORT and SORTBY cannot be combined")
        if not self.page_rows and (self.arrange is None or self.arrange.limit is None):
            self.steps.append(SortAndLimit())
        for step in arrangements:
            if step.limit is None:
                step.limit = INT64_MAX
            elif step.offset and not step.limit:
                raise CommandError(b"The offset of LIMIT must be 0 if its count is 0")
        self.limit_early()

    def parse_step(self) -> bool:
        if self.args.peek() == b"LIMIT" and self.arrange is not None and self.arrange is not self.steps[-1]:
            self.arrange = None
        return super().parse_step()

    def parse_sort(self) -> None:
        """The `@` before a property is optional."""
        args, start = self.args, self.args.at
        for at, word in enumerate(args.counted(b"SORTBY"), start + 1):
            if not word.startswith(b"@") and word.upper() not in (b"ASC", b"DESC"):
                args.argv[at] = b"@" + word
        args.at = start
        super().parse_sort()

    def parse_option(self) -> bool:
        args, word = self.args, self.args.peek()
        if word in _QUERY_OPTIONS:
            return False
        if word in _SEARCH_OPTIONS:
            self.search_options.append(args.value_of(word))
        elif args.accept(b"NOSORT"):
            self.unsorted = True  # any order will do, so the rows keep theirs
        elif word == b"EXPLAINSCORE":
            raise CommandError(b"EXPLAINSCORE is not supported in FT.HYBRID")
        elif word not in _PLAN_OPTIONS or not super().parse_option():
            raise CommandError(b"Unknown argument `%b` in FT.HYBRID" % args.argv[args.at][:64])
        return True
