"""The arguments of FT.AGGREGATE, parsed into steps."""

from collections.abc import Callable
from typing import Final

from gossamer.base.errors import CommandError
from gossamer.modules.search.aggregate.expressions import LENGTH_LIMIT, Expression
from gossamer.modules.search.aggregate.reducers import parse_reducer
from gossamer.modules.search.aggregate.steps import Evaluate, Group, Load, SortAndLimit, Step
from gossamer.modules.search.arguments import Arguments, bad_argument
from gossamer.modules.search.queries.query import QueryOptions

ARGUMENT_LIMIT: Final = 8192
PAGE_ROWS: Final = 1000


def positive(args: Arguments, option: bytes) -> int:
    number = args.integer(option)
    if not number:
        raise bad_argument(option, b"Value is outside acceptable bounds")
    return number


class Plan:
    def __init__(
        self, argv: list[bytes], options: QueryOptions, below: Callable[[int], int], at: int = 3
    ) -> None:
        if len(argv) > ARGUMENT_LIMIT:
            raise CommandError(b"%b takes at most %d arguments" % (argv[0].upper(), ARGUMENT_LIMIT))
        self.args = args = Arguments(argv, at)
        self.below = below
        self.steps: list[Step] = []
        self.arrange: SortAndLimit | None = None
        self.grouped = False
        self.adds_scores = False
        self.page_rows = 0  # 0: no cursor
        self.idle_ms = options.settings[b"CURSOR_MAX_IDLE"]
        self.max_rows = options.settings[b"MAXAGGREGATERESULTS"]
        while args.more():
            if not self.parse_step() and not self.parse_option() and not options.parse(args):
                raise CommandError(
                    b"Unknown argument `%b` at position %d for <main>" % (argv[args.at][:64], args.at - 2)
                )
        self.evaluations = [step for step in self.steps if isinstance(step, Evaluate)]
        if sum(len(step.text) for step in self.evaluations) > LENGTH_LIMIT:
            raise CommandError(b"The expressions of a query can have at most %d bytes" % LENGTH_LIMIT)
        for step in self.evaluations:
            step.expression = Expression(step.text, options.params)
        self.limit_early()

    def limit_early(self) -> None:
        """Move a LIMIT that has no SORTBY ahead of LOAD and APPLY steps, so that those process fewer rows."""
        steps = self.steps
        for at in range(len(steps) - 1, 0, -1):
            before, step = steps[at - 1 : at + 1]
            keeps_rows = isinstance(before, Load) or (
                isinstance(before, Evaluate) and before.name is not None
            )
            if keeps_rows and isinstance(step, SortAndLimit) and not step.keys:
                steps[at - 1 : at + 1] = step, before

    def parse_step(self) -> bool:
        args = self.args
        if args.accept(b"LOAD"):
            self.parse_load()
        elif args.accept(b"APPLY"):
            text = args.value_of(b"APPLY/FILTER")
            self.steps.append(Evaluate(text, _alias(args, text)))
        elif args.accept(b"FILTER"):
            self.steps.append(Evaluate(args.value_of(b"APPLY/FILTER"), None))
        elif args.accept(b"GROUPBY"):
            self.parse_group()
        elif args.accept(b"SORTBY"):
            self.parse_sort()
        elif args.accept(b"LIMIT"):
            arrange = self.arrangement()
            arrange.offset, arrange.limit = args.integer(b"LIMIT"), args.integer(b"LIMIT")
            if 0 <= self.max_rows < arrange.limit:
                raise CommandError(b"LIMIT exceeds maximum of %d" % self.max_rows)
        else:
            return False
        return True

    def parse_option(self) -> bool:
        args = self.args
        if args.accept(b"ADDSCORES"):
            self.adds_scores = True
        elif args.accept(b"WITHCURSOR"):
            self.page_rows = PAGE_ROWS
        elif self.page_rows and args.accept(b"COUNT"):
            self.page_rows = positive(args, b"COUNT")
        elif self.page_rows and args.accept(b"MAXIDLE"):
            self.idle_ms = min(positive(args, b"MAXIDLE"), self.idle_ms)
        elif args.accept(b"FORMAT"):
            if (form := args.value_of(b"FORMAT").upper()) != b"STRING":
                raise CommandError(b"FORMAT %b is not supported in FT.AGGREGATE" % form[:64])
        else:
            return args.accept(b"WITHCOUNT") or args.accept(b"WITHOUTCOUNT")  # the count is always exact
        return True

    def arrangement(self) -> SortAndLimit:
        if self.arrange is None:
            self.arrange = SortAndLimit()
            self.steps.append(self.arrange)
        return self.arrange

    def parse_load(self) -> None:
        if self.grouped:
            raise CommandError(b"LOAD cannot be applied after projectors or reducers")
        if self.args.accept(b"*"):
            self.steps.append(Load(None))
            return
        words = Arguments(self.args.counted(b"LOAD"), 0)
        fields = []
        while words.more():
            source = words.value_of(b"LOAD").removeprefix(b"@")
            fields.append((source, _alias(words, source)))
        self.steps.append(Load(fields))

    def parse_sort(self) -> None:
        arrange = self.arrangement()
        if arrange.keys:
            raise CommandError(
                b"Multiple SORTBY steps are not allowed. Sort multiple fields in a single step"
            )
        for word in self.args.counted(b"SORTBY"):
            if word.startswith(b"@"):
                arrange.keys.append((word[1:], False))
            elif arrange.keys and word.upper() in (b"ASC", b"DESC"):
                arrange.keys[-1] = arrange.keys[-1][0], word.upper() == b"DESC"
            else:
                raise CommandError(b"MISSING ASC or DESC after sort field (%b)" % word[:64])
        if self.args.accept(b"MAX"):
            arrange.limit = self.args.integer(b"MAX") or None

    def parse_group(self) -> None:
        args = self.args
        group = Group([], {})
        for word in args.counted(b"GROUPBY"):
            if not word.startswith(b"@"):
                raise bad_argument(b"GROUPBY", b"Unknown property `%b`. Did you mean `@%b`?" % (word, word))
            group.names.append(word[1:])
        while args.accept(b"REDUCE"):
            function = args.value_of(b"REDUCE")
            words = args.counted(function)
            generated = b"__generated_alias" + function + b",".join(word.lstrip(b"@") for word in words)
            name = _alias(args, generated.lower())
            if name in group.reducers or name in group.names:
                raise CommandError(b"Property `%b` specified more than once" % name)
            group.reducers[name] = parse_reducer(function, words, self.below)
        self.steps.append(group)
        self.grouped = True
        self.arrange = None


def _alias(args: Arguments, default: bytes) -> bytes:
    return args.value_of(b"AS") if args.accept(b"AS") else default
