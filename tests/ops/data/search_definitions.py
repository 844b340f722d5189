"""Search definitions of every kind, and how the nodes of a system see them."""

from support.systems.replicas import pairs
from support.tools.data_path import do
from support.tools.live_copies import eventually

DEFINITIONS = [
    "FT.CREATE i PREFIX 1 h: SCHEMA t TEXT n NUMERIC",
    "FT.ALTER i SCHEMA ADD weight NUMERIC",  # this field takes a command of its own in a restore, too
    "FT.ALIASADD alias i",
    "FT.SYNUPDATE i group fox vixen",
    "FT.DICTADD words one two",
]


DOCUMENTS = 20


CHANGES = [
    "FT.CREATE j SCHEMA t TEXT",
    "FT.ALTER j SCHEMA ADD n NUMERIC",
    "FT.ALIASUPDATE alias j",
    "FT.DICTDEL words one",
    "FT.DROPINDEX j",
    "FT.CREATE j PREFIX 1 h:1 SCHEMA g TAG",
    "FT.ALIASADD alias i",
    "FT.DICTADD words one three",
]


def write(nodes, *words):
    """Send a command to the node that has its key."""
    assert any(not node.call(*words).is_error for node in nodes)


def fill(nodes):
    do(nodes[-1], *DEFINITIONS)
    for n in range(DOCUMENTS):
        write(nodes, "HSET", f"h:{n}", "t", "red fox", "n", n, "weight", n)
    return nodes


def seen_by(node):
    """The documents and fields of each index, the meaning of the alias and its synonyms, and the dictionary."""
    found = {}
    for name in do(node, "FT._LIST"):
        eventually(lambda name=name: not int(pairs(do(node, ["FT.INFO", name]))[b"indexing"]), 60)
        fields = [each[1] for each in pairs(do(node, ["FT.INFO", name]))[b"attributes"]]
        found[name] = fields, sorted(do(node, ["FT.SEARCH", name, "*", "NOCONTENT", "LIMIT", 0, 99])[1:])
    matches, words = (
        node.call("FT.SEARCH", "alias", "vixen", "LIMIT", 0, 0),
        node.call("FT.DICTDUMP", "words"),
    )
    return (
        found,
        None if matches.is_error else matches.plain(),
        [] if words.is_error else sorted(words.plain()),
    )


def seen(nodes):
    first, *others = map(seen_by, nodes)
    assert all(each == first for each in others)
    return first


FILLED = (
    {b"i": ([b"t", b"n", b"weight"], sorted(b"h:%d" % n for n in range(DOCUMENTS)))},
    [DOCUMENTS],
    [b"one", b"two"],
)


NOTHING = ({}, None, [])
