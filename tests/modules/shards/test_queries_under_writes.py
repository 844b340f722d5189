"""Documents change between all rounds of a query. The reply must be a standalone server's, at one of those moments."""

import random
import struct

import pytest

import gossamer
from support.systems.shard_links import Links
from support.systems.shards import call, cluster_of

SCHEMA = "state TAG t TEXT n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
VECTOR = ["PARAMS", 2, "q", bytes(4), "DIALECT", 2]


class Twins:
    """A cluster and a standalone server with the same documents."""

    def __init__(self, links, single):
        self.links, self.cluster, self.single = links, links.cluster, single
        self.nodes = self.cluster.nodes
        self.chance = random.Random(1)

    def write(self, *argv):
        for node in (self.cluster.get_node_from_key(argv[1]), self.single):
            node.execute(*argv)

    def put(self, number, n, state="open"):
        fields = ("state", state, "t", state + " x" * (n % 50), "n", n, "v", struct.pack("f", n), "plain", n)
        self.write("HSET", f"d:{number}", *fields)

    def fill(self, count):
        for number in range(count):
            self.put(number, number)

    def shuffle(self, count):
        for number, n in enumerate(self.chance.sample(range(count), count)):
            if self.chance.random() < 0.1:
                self.write("DEL", f"d:{number}")
            else:
                self.put(number, n, self.chance.choice(["open", "open", "open", "done"]))

    def check(self, argv, change):
        expected = [call(self.single, "", *argv)]

        def between():
            assert len(expected) < 8, "the query makes no progress"
            change()
            expected.append(call(self.single, "", *argv))

        reply = self.links.call(self.nodes[0], argv, between)
        end = -1 if argv[0] == "FT.HYBRID" else None  # its duration
        assert reply[:end] in [each[:end] for each in expected]
        return reply


@pytest.fixture
def twins():
    cluster = cluster_of(2, enable_debug_command="yes")
    links = Links(cluster)
    with cluster, gossamer.Server() as single:
        for node in (cluster.nodes[0], single):
            call(node, f"FT.CREATE i SCHEMA {SCHEMA}")
        yield Twins(links, single)


def words(line):
    return [word.replace("~", " ") for word in line.split()] + VECTOR


@pytest.mark.slow
@pytest.mark.parametrize(
    ("count", "line"),
    [
        (30, "FT.AGGREGATE i @state:{open} LOAD 1 @state SORTBY 2 @n ASC"),
        (30, "FT.AGGREGATE i * LOAD * FILTER @plain>9 SORTBY 2 @n DESC APPLY @plain-@n AS zero"),
        (30, "FT.AGGREGATE i @state:{open} SORTBY 1 @n MAX 9 GROUPBY 1 @state REDUCE SUM 1 @n"),
        (30, "FT.AGGREGATE i @state:{open}=>[KNN~9~@v~$q] LOAD 2 @state @plain"),
        (
            30,
            "FT.HYBRID i SEARCH open VSIM @v $q FILTER @state:{open} LOAD 2 @state @plain SORTBY 1 @n MAX 5",
        ),
        (150, "FT.SEARCH i * SORTBY n DESC LIMIT 101 20"),
        (30, "FT.SEARCH i *=>[KNN~200~@v~$q~AS~d] SORTBY d"),
        (360, "FT.AGGREGATE i * LOAD 2 @state @plain SORTBY 1 @n LIMIT 290 9 APPLY @plain-@n AS zero"),
    ],
)
def test_a_reply_is_of_one_moment_although_every_document_changes_in_every_round(twins, count, line):
    twins.fill(count)
    assert len(twins.check(words(line), lambda: twins.shuffle(count))) > 1


def test_a_page_that_shifts_far_in_every_round_is_found(twins):
    """All of one shard's documents move to the other end of the order and back."""
    twins.fill(700)
    own = [n for n in range(700) if twins.cluster.get_node_from_key(f"d:{n}") is twins.nodes[0]]
    steps = iter([1000, -2000, 2000, -2000, 2000, -2000, 2000])

    def change():
        step = next(steps)
        for number in own:
            twins.write("HINCRBY", f"d:{number}", "n", step)

    assert len(twins.check(words("FT.AGGREGATE i * LOAD 1 @plain SORTBY 1 @n LIMIT 300 5"), change)) == 6


@pytest.mark.parametrize("query", ["-@state:{done}", "-done", "-don*", "-%dune%", "-(@n:[99~99]|zebra)"])
def test_a_term_that_appears_after_the_statistics_still_excludes_its_document(twins, query):
    twins.fill(6)
    reply = twins.links.call(twins.nodes[0], words(f"FT.SEARCH i {query}"), lambda: twins.put(1, 99, "done"))
    assert reply[0] == 5 and b"d:1" not in reply


def test_a_document_that_matches_before_and_after_a_write_is_found(twins):
    twins.fill(6)
    assert twins.links.call(twins.nodes[0], words("FT.SEARCH i op*"), lambda: twins.put(1, 1, "opal"))[0] == 6


def test_a_key_that_expires_between_rounds_does_not_shorten_the_page(twins):
    twins.fill(300)
    for node in twins.nodes:
        node.execute("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    twins.write("PEXPIRE", "d:291", 150)
    argv = words("FT.AGGREGATE i * LOAD 1 @plain SORTBY 1 @n LIMIT 290 3")
    reply = twins.links.call(twins.nodes[0], argv, lambda: twins.cluster.clock.shift(0.2))
    assert [row[1] for row in reply[1:]] == [b"290", b"292", b"293"]


def pages(node, number):
    while number:
        page, number = call(node, "FT.CURSOR READ i", number)
        yield page


def test_the_pages_of_a_cursor_stay_full_after_deletions(twins):
    twins.fill(60)
    line = "FT.AGGREGATE i * LOAD 1 @plain WITHCURSOR COUNT 5"
    ours, theirs = (call(node, line)[1] for node in (twins.nodes[0], twins.single))
    for number in (6, *range(12, 40), 43, 58, 59):
        twins.write("DEL", f"d:{number}")
    assert list(pages(twins.nodes[1], ours)) == list(pages(twins.single, theirs))


@pytest.mark.parametrize("start", ["FT.AGGREGATE i open", "FT.HYBRID i SEARCH open VSIM @v $q"])
def test_a_later_page_has_one_version_of_each_document_that_still_matches(twins, start):
    twins.fill(12)
    line = f"{start} LOAD 1 @plain FILTER @n<50 SORTBY 1 @n MAX 20 WITHCURSOR COUNT 3"
    number = call(twins.nodes[0], "", *words(line))[1]
    twins.put(7, 7, "done")
    twins.put(8, 48)
    twins.put(9, 51)
    rows = [row for page in pages(twins.nodes[1], number) for row in page[1:]]
    assert rows[-4:] == [[b"plain", n, b"n", n] for n in (b"6", b"48", b"10", b"11")]
