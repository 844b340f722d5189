"""FT.SEARCH: ordering the hits and writing the reply."""

import math
from typing import Final, final

from librt.vecs import vec
from mypy_extensions import i64

from gossamer.base.errors import CommandError
from gossamer.base.numbers import format_double
from gossamer.commands.session import Session
from gossamer.modules.search.catalog import catalog_of, open_index, waits_for_index
from gossamer.modules.search.indexing.index import Index
from gossamer.modules.search.indexing.sources import Source, json_scalars
from gossamer.modules.search.queries.query import Result, run_query
from gossamer.modules.search.queries.ranking import Ranking
from gossamer.modules.search.request import Request
from gossamer.modules.search.results.loading import all_fields, load_document, load_payload, one_field
from gossamer.modules.search.schema import NUMERIC, Field, load_part
from gossamer.modules.search.valkey.clients import expects_valkey
from gossamer.modules.search.valkey.queries import translated_search, with_dialect
from gossamer.resp.writer import ReplyWriter

_LOAD_STEPS: Final = 50


def search(session: Session, argv: list[bytes]) -> None:
    if waits_for_index(session, argv, argv[2:]):
        return
    request = parse_request(session, argv)
    index = open_index(session, argv)
    check_request(index, request)
    if request.as_arrays:
        argv = translated_search(index.schema, argv, request)
    Page(
        session, index, request, run_query(session, index, argv[2], request.options, is_scored(request))
    ).write()


def check_request(index: Index, request: Request) -> None:
    if request.highlighter is not None and b"NOHL" in index.schema.flags:
        raise CommandError(b"Cannot use highlight/summarize because the index has NOOFFSETS or NOHL")


def is_scored(request: Request) -> bool:
    return request.count > 0 and (request.with_scores or request.sort_by is None)


def parse_request(session: Session, argv: list[bytes]) -> Request:
    catalog = catalog_of(session)
    request = Request(catalog)
    request.as_arrays = session.limits.compat.search_of_valkey and expects_valkey(session)
    request.parse(with_dialect(catalog, argv) if request.as_arrays else argv)
    return request


def _uses_maps(reply: ReplyWriter, request: Request) -> bool:
    return reply.protocol != 2 and not request.as_arrays


def _row_width(request: Request) -> i64:
    width: i64 = 1
    for included in [request.with_scores, request.with_payloads, request.with_sort_keys, request.content]:
        width += 1 if included else 0
    return width


def write_head(reply: ReplyWriter, request: Request, total: i64, rows: i64) -> None:
    if _uses_maps(reply, request):
        reply.raw(b"%5\r\n+attributes\r\n*0\r\n+total_results\r\n")
        reply.integer(total)
        reply.raw(b"+format\r\n+STRING\r\n+results\r\n")
        reply.array(rows)
    else:
        reply.array(1 + rows * _row_width(request))
        reply.integer(total)


def write_tail(reply: ReplyWriter, request: Request, warnings: list[bytes]) -> None:
    """Only the reply with maps has a place for warnings."""
    if _uses_maps(reply, request):
        reply.raw(b"+warning\r\n")
        reply.bulk_array(warnings)


def _leading_number(text: bytes) -> float:
    """A number that sorts like the text's first six bytes, which decide most comparisons."""
    number: i64 = 0
    for at in range(i64(6)):
        number <<= 8
        if at < len(text):
            number |= text[at]
    return float(number)


@final
class Page:
    """The part of a result that a request asks for."""

    def __init__(self, session: Session, index: Index, request: Request, result: Result) -> None:
        self.session: Session = session
        self.index: Index = index
        self.request: Request = request
        self.result: Result = result
        self.ranking: Ranking = Ranking(index.documents, result.hits, result.hits.scores, True)
        self.only_distance: dict[int, float] | None = None  # set if RETURN names only a vector distance
        if len(request.returned) == 1:
            for path in request.returned.values():
                self.only_distance = result.distances.get(path)

    def order(self) -> vec[i64]:
        request = self.request
        hits = self.result.hits
        end: i64 = request.offset + request.count if request.count else 0
        name = request.sort_by
        if name is None:
            self.ranking.newest_first = False
            return self.ranking.first(end, self.result.divisor)
        numbers = vec[float]([math.nan] * hits.count)
        self.ranking = Ranking(self.index.documents, hits, numbers, request.descending)
        field = self.index.schema.by_name.get(name)
        if field is None:
            distances = self.result.distances.get(name)
            if distances is None:
                raise CommandError(b"Property `" + name + b"` not loaded nor in schema")
            for at in range(hits.count):
                numbers[at] = distances.get(hits.docs[at], math.nan)
            return self.ranking.first(end, None)
        part = self.index.fields[field.number]
        column = part.numbers
        if field.kind == NUMERIC and column is not None:
            for at in range(hits.count):
                numbers[at] = column.first(hits.docs[at])
        elif end:
            for at in range(hits.count):
                text = (
                    part.sort_text(hits.docs[at])
                    if field.sortable
                    else self.stored_text(field, hits.docs[at])
                )
                self.ranking.texts.append(b"" if text is None else text)
                if text is not None:
                    numbers[at] = _leading_number(text)
        return self.ranking.first(end, None)

    def document(self, doc: i64) -> object:
        return load_document(self.session, self.index.schema, self.index.documents.keys[doc])

    def stored_text(self, field: Field, doc: i64) -> bytes | None:
        self.result.planner.budget.spend(_LOAD_STEPS)
        document = self.document(doc)
        values = [] if document is None else Source(document).matches(field.path)
        if self.index.schema.on_json:
            try:
                values = json_scalars(field, values, self.index.schema.follows_valkey)
            except CommandError:
                if not self.index.schema.follows_valkey:
                    raise
                return None  # the document is indexed without this field
        return values[0] if values else None

    def write(self) -> None:
        request = self.request
        reply = self.session.reply
        order = self.order()
        rows: i64 = len(order) - request.offset if len(order) > request.offset else 0
        self.result.planner.budget.spend(rows * len(request.returned) * 10)
        write_head(reply, request, self.result.count, rows)
        for row in range(rows):
            self.write_row(order[request.offset + row])
        write_tail(reply, request, [])

    def in_resp3(self, data: bytes) -> None:
        if _uses_maps(self.session.reply, self.request):
            self.session.reply.raw(data)

    def begin_fields(self, count: i64) -> None:
        if self.request.as_arrays:
            self.session.reply.array(2 * count)
        else:
            self.session.reply.map(count)

    def write_row(self, at: i64) -> None:
        request = self.request
        reply = self.session.reply
        doc: i64 = self.result.hits.docs[at]
        if _uses_maps(reply, request):
            reply.map(_row_width(request) + 1)
            reply.raw(b"+id\r\n")
        reply.bulk(self.index.documents.keys[doc])
        if request.with_scores:
            self.in_resp3(b"+score\r\n")
            score = self.ranking.numbers[at] if request.sort_by is None else self.result.score(at)
            if request.explain_scores:
                load_part("results.explain").write_score(reply, self.result, doc, score)
            elif request.as_arrays:
                reply.bulk(format_double(score, reply.compat))
            else:
                reply.double(score)
        if request.with_payloads:
            self.in_resp3(b"+payload\r\n")
            reply.bulk_or_null(load_payload(self.session, self.index, doc))
        if request.with_sort_keys:
            self.in_resp3(b"+sortkey\r\n")
            reply.bulk_or_null(self.sort_key(at))
        if request.content:
            self.in_resp3(b"+extra_attributes\r\n")
            self.write_content(doc)
        self.in_resp3(b"+values\r\n*0\r\n")

    def sort_key(self, at: i64) -> bytes | None:
        if self.request.sort_by is None or math.isnan(self.ranking.numbers[at]):
            return None
        return b"$" + self.ranking.texts[at] if self.ranking.texts else b"#%.17g" % self.ranking.numbers[at]

    def write_content(self, doc: i64) -> None:
        request = self.request
        reply = self.session.reply
        if self.only_distance is not None and doc in self.only_distance:  # the key need not be read
            self.begin_fields(1)
            for name in request.returned:
                reply.bulk(name)
            reply.bulk(b"%.12g" % self.only_distance[doc])
            return
        document = self.document(doc)
        items: list[bytes] = []
        if document is not None and not request.returned:
            items = all_fields(self.index.schema, document, request.options.dialect)
            if request.sort_by is None and request.highlighter is None and not self.result.distances:
                self.begin_fields(len(items) >> 1)
                reply.bulks(items)
                return
        fields = {} if document is None else self.named_fields(doc, Source(document))
        for at in range(0, len(items), 2):
            if items[at] not in fields:
                fields[items[at]] = items[at + 1]
        if request.highlighter is not None:
            load_part("results.matched_words").highlight(request.highlighter, self.result, doc, fields)
        self.begin_fields(len(fields))
        for name, value in fields.items():
            reply.bulk(name)
            reply.bulk_or_null(value)

    def named_fields(self, doc: i64, source: Source) -> dict[bytes, bytes | None]:
        """Vector distances, then the sort field, then the rest of RETURN."""
        returned = self.request.returned
        names = list(self.result.distances)
        if self.request.sort_by is not None:
            names.append(self.request.sort_by)
        names.extend(returned)
        fields: dict[bytes, bytes | None] = {}
        for name in names:
            path = returned.get(name) if returned else name
            if path is None or name in fields:
                continue
            distances = self.result.distances.get(path)
            if distances is None:
                present, value = one_field(self.index.schema, source, path, self.request.options.dialect)
                if present:
                    self.result.planner.budget.spend(len(value or b"") >> 3)
                    fields[name] = value
                elif path == b"__key":
                    fields[name] = self.index.documents.keys[doc]
            elif doc in distances:
                fields[name] = b"%.12g" % distances[doc]
        return fields
