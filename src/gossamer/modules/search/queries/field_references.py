"""Whether a request names certain fields, in its query, its options or the expressions of an aggregation."""

import re

from gossamer.modules.search.schema import Field
from gossamer.modules.search.text.tokenizer import unescape


def names_any(words: list[bytes], fields: list[Field]) -> bool:
    """Whether a query and its options (`words`) name one of the fields. Returns True if unsure."""
    names = {field.name for field in fields}
    choice = b"|".join(map(re.escape, names))
    reference = re.compile(rb"@(%b)(?!\w)|\|\s*(%b)\s*[:|]" % (choice, choice))
    at = 0
    while at < len(words):
        word = words[at]
        if (
            at
            and word.upper() == b"PARAMS"
            and at + 1 < len(words)
            and re.fullmatch(rb"\d{1,9}", words[at + 1])
        ):
            at += 1 + int(words[at + 1])  # values, such as vectors
        elif (at and word in names) or reference.search(unescape(word, False)):
            return True
        at += 1
    return False
