"""A cluster that mixes releases answers queries, whichever release coordinates."""

import gzip
from pathlib import Path

import pytest

from gossamer.modules.shards.encoding import decode, encode
from support.systems.shard_links import bulk
from support.systems.shard_messages import reply_to, scene
from support.systems.shards import call

RECORDED = decode(gzip.decompress((Path(__file__).parents[2] / "data/released/shards/0.4.0.gz").read_bytes()))


@pytest.fixture(scope="module")
def shared_scene():
    with scene() as found:
        yield found


@pytest.fixture
def links(shared_scene):
    shared_scene[0].replace = lambda node, request: None
    return shared_scene[0]


def answer_of(node, request):
    return decode(call(node, "REPLCONF SHARD", node.node_id, request))


def comparable(value):
    """Without the last digits, which depend on the platform, and the version that 0.4 sums like a term's size."""
    if isinstance(value, dict):
        return {name: comparable(each) for name, each in value.items() if name[:1] != b"="}
    if isinstance(value, list | tuple):
        return type(value)(map(comparable, value))
    return f"{value:.12g}" if isinstance(value, float) else value


def as_release_04(node, request):
    return bulk(RECORDED["unknown operation"]) if decode(request)[0] == b"call" else None


def test_a_shard_answers_the_requests_of_release_04_as_it_did(links):
    for argv, _, exchanges in RECORDED["queries"]:
        assert exchanges
        for node, request, answer in exchanges:
            assert comparable(answer_of(links.cluster.nodes[node], request)) == comparable(decode(answer)), (
                argv
            )


def test_a_coordinator_gets_the_same_replies_from_the_answers_of_release_04(links):
    answers = {
        (node, request): bulk(answer) for query in RECORDED["queries"] for node, request, answer in query[2]
    }

    def replayed(node, request):
        if decode(request)[0] == b"read":
            return answers.get((node, request), b"-ERR release 0.4 did not send this\r\n")
        return as_release_04(node, request)

    links.replace = replayed
    for argv, reply, _ in RECORDED["queries"]:
        assert reply_to(links, links.cluster.nodes[-1], argv) == reply


def test_a_cursor_is_continued_on_nodes_that_know_only_the_operations_of_release_04(links):
    nodes = links.cluster.nodes
    rows, number = call(nodes[0], "FT.AGGREGATE i * LOAD 1 @n WITHCURSOR COUNT 30")
    links.replace = as_release_04
    for node in nodes:
        page, number = call(node, "FT.CURSOR READ i", number)
        rows += page[1:]
    assert number == 0 and [int(row[1]) for row in rows[1:]] == list(range(110))


def test_unknown_fields_are_ignored_and_a_later_version_is_refused(links):
    links.call(links.cluster.nodes[-1], "FT.AGGREGATE i * LOAD 1 @n".split())
    position, request, answer = links.rounds()[0]
    node, (fields,) = links.cluster.nodes[position], decode(request)[1]
    extended = fields | {"new": 1, "message": fields["message"] | {"new": 1}}
    assert answer_of(node, encode((b"call", (extended,)))) == decode(answer)
    for change in ({"version": fields["version"] + 1}, {"operation": b"new"}):
        assert answer_of(node, encode((b"call", (fields | change,)))) == decode(RECORDED["unknown operation"])
