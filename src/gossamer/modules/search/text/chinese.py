"""Wildcard and fuzzy terms in Chinese. The index has no word boundaries, so a term is matched by character."""

from collections.abc import Iterator
from itertools import combinations
from typing import Final

from gossamer.modules.search.queries import syntax
from gossamer.modules.search.queries.syntax import QueryNode
from gossamer.modules.search.text.tokenizer import characters, is_single_token, split_ideographs

STAR_CHARACTERS: Final = 4  # what a `*` between characters may stand for: the rest of a word


def sequences(node: QueryNode) -> Iterator[tuple[list[bytes], int]]:
    """The alternatives that a pattern matches: each is a list of terms, and how many others may lie among them."""
    pieces = split_ideographs([node.text])
    if not pieces:
        return
    if node.kind == syntax.FUZZY:
        yield from _within_edits(pieces, int(node.count))
    elif node.kind == syntax.WILDCARD:
        kept = [at for at, piece in enumerate(pieces) if piece.strip(b"*?")]
        if kept:
            gaps = b"".join(piece for piece in pieces[kept[0] : kept[-1]] if not piece.strip(b"*?"))
            yield [pieces[at] for at in kept], gaps.count(b"?") + STAR_CHARACTERS * gaps.count(b"*")
    else:
        if node.kind != syntax.PREFIX and not is_single_token(characters(pieces[0])[0]):
            pieces[0] = b"*" + pieces[0]
        if node.kind != syntax.SUFFIX and not is_single_token(characters(pieces[-1])[-1]):
            pieces[-1] += b"*"
        yield pieces, 0


def _within_edits(pieces: list[bytes], edits: int) -> Iterator[tuple[list[bytes], int]]:
    """The sequences of a fuzzy term. An omitted character may be replaced; each unused edit allows an insertion."""
    for omitted in range(min(edits, len(pieces) - 1) + 1):
        for kept in combinations(range(len(pieces)), len(pieces) - omitted):
            replaced = kept[-1] - kept[0] + 1 - len(kept)
            yield [pieces[at] for at in kept], edits - omitted + replaced
