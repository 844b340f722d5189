"""A cluster that mixes releases answers queries, whichever release coordinates."""

import gzip
from pathlib import Path

import pytest

from gossamer.modules.shards import tuples_04
from gossamer.modules.shards.encoding import decode, encode
from support.systems.shard_links import bulk, reads_documents
from support.systems.shard_messages import (
    QUERIES,
    VECTOR,
    record_other_operations,
    reply_to,
    scene,
    use_other_operations,
)
from support.systems.shards import call, error_of

RECORDED, *LATER = (
    decode(gzip.decompress((Path(__file__).parents[2] / f"data/released/shards/{version}.gz").read_bytes()))
    for version in ("0.4.0", "0.5.0", "0.6.0", "0.7.0", "0.8.0")
)
since_release_05 = pytest.mark.parametrize("released", LATER, ids=["0.5.0", "0.6.0", "0.7.0", "0.8.0"])


def as_release_04(node, request):
    """A node that refuses the greeting gets the requests of release 0.4."""
    return bulk(RECORDED["unknown operation"]) if request == tuples_04.GREETING else None


def reconnect(links, replace):
    links.replace = replace
    for node in links.cluster.nodes:
        node.execute("CLIENT", "KILL", "TYPE", "normal")


@pytest.fixture(scope="module")
def shared_scene():
    with scene() as found:
        yield found


@pytest.fixture
def links(shared_scene):
    reconnect(shared_scene[0], lambda node, request: None)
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
        if reads_documents(request):
            return answers.get((node, request), b"-ERR release 0.4 did not send this\r\n")
        return as_release_04(node, request)

    reconnect(links, replayed)
    for argv, reply, _ in RECORDED["queries"]:
        assert reply_to(links, links.cluster.nodes[-1], argv) == reply


def fields_like(recorded, value):
    """Without the fields that a later release has added to a message."""
    if (
        isinstance(recorded, dict)
        and isinstance(value, dict)
        and all(isinstance(name, str) for name in recorded)
    ):
        return {name: fields_like(each, value[name]) for name, each in recorded.items()}
    if isinstance(recorded, list) and isinstance(value, list):
        return [fields_like(*pair) for pair in zip(recorded, value, strict=True)]
    return value


@since_release_05
def test_a_shard_answers_the_requests_of_a_later_release_as_it_did(links, released):
    for argv, _, exchanges in released["queries"]:
        assert exchanges
        for node, request, answer in exchanges:
            found = fields_like(decode(answer), answer_of(links.cluster.nodes[node], request))
            assert comparable(found) == comparable(decode(answer)), argv


@since_release_05
def test_a_coordinator_asks_as_a_later_release_did_and_understands_its_answers(links, released):
    def replayed(node, request):
        if not reads_documents(request):
            return None
        wanted, answer = next((each[1], each[2]) for each in unused if each[0] == node)
        unused.remove((node, wanted, answer))
        asked.append((comparable(fields_like(decode(wanted), decode(request))), comparable(decode(wanted))))
        return bulk(answer)

    reconnect(links, replayed)
    for argv, reply, exchanges in released["queries"]:
        unused, asked = list(exchanges), []
        assert reply_to(links, links.cluster.nodes[-1], argv) == reply and not unused
        assert [each[0] for each in asked] == [each[1] for each in asked]


def test_cursors_definitions_and_moving_slots_use_the_messages_of_the_later_releases():
    def forms(recording):
        """The names of the fields of each operation's requests and answers."""
        found = set()
        for request, answer in (map(decode, each) for each in recording["exchanges"]):
            for side, envelope in ("request", request), ("answer", answer):
                if isinstance(request, dict):
                    inner = envelope.get("message")
                    names = [*envelope, *(inner if isinstance(inner, dict) else ())]
                    found |= {(request["operation"], side, name) for name in names}
        return found

    present = record_other_operations()
    for recorded in (each["others"] for each in LATER):
        assert present["replies"] == recorded["replies"]
        assert len(forms(recorded)) > 50 and forms(recorded) - forms(present) == set()


def test_a_cursor_is_continued_on_nodes_that_know_only_the_operations_of_release_04(links):
    nodes = links.cluster.nodes
    rows, number = call(nodes[0], "FT.AGGREGATE i * LOAD 1 @n WITHCURSOR COUNT 30")
    reconnect(links, as_release_04)
    for node in nodes:
        page, number = call(node, "FT.CURSOR READ i", number)
        rows += page[1:]
    assert number == 0 and [int(row[1]) for row in rows[1:]] == list(range(110))


def test_every_other_message_of_release_04_is_translated_without_loss():
    operations = set()
    for old_request, old_answer in (map(decode, each) for each in RECORDED["others"]["exchanges"]):
        request = tuples_04.new_request(old_request)
        assert encode(tuples_04.old_request(request)) == encode(old_request)
        answer = tuples_04.new_answer(request["operation"], old_answer)
        assert encode(tuples_04.old_answer(request, answer)) == encode(old_answer)
        operations.add(request["operation"].decode())
    assert operations >= set(
        "hold release keys lock unlock merge page advance info profile idle delete".split()
    )


@pytest.mark.parametrize("greeted", [as_release_04, lambda node, request: None], ids=["tuples", "named"])
def test_cursors_definitions_and_moving_slots_work_as_in_release_04(greeted):
    with scene() as (links, node):
        reconnect(links, greeted)
        assert use_other_operations(links, node) == RECORDED["others"]["replies"]


def test_a_property_named_like_the_distance_of_ft_hybrid_is_as_in_release_04(links):
    """That release has no such column, so no shard may send one."""
    reconnect(links, as_release_04)
    argv = [*"FT.HYBRID i SEARCH cat VSIM @v $q LOAD 2 @n @vector_distance".split(), *VECTOR]
    assert [row[::2] for row in links.call(links.cluster.nodes[-1], argv)[3]] == [[b"n"]] * 10
    answers = [decode(answer) for _, request, answer in links.rounds() if decode(request)[1][2] == b"fused"]
    tables = [tuples_04.new_answer(b"fused", answer).message for answer in answers]
    assert tables and not any(b"vector_distance" in table["columns"] for table in tables)


def test_a_node_is_asked_in_the_present_form_once_it_is_upgraded(links):
    for greeted, form in ((as_release_04, tuple), (lambda node, request: None, dict)):
        reconnect(links, greeted)
        assert links.call(links.cluster.nodes[-1], "FT.SEARCH i * LIMIT 0 0".split()) == [110]
        assert {type(decode(request)) for _, request, _ in links.rounds()} == {form}


def extended(value):
    """With a field of a later release in every message, except where the names are data."""
    if isinstance(value, list):
        return [extended(each) for each in value]
    if not (isinstance(value, dict) and value and all(isinstance(name, str) for name in value)):
        return value
    as_is = ("details", "tree")
    return {name: each if name in as_is else extended(each) for name, each in value.items()} | {"new": [1]}


def test_unknown_fields_of_requests_and_answers_are_ignored(links):
    def with_extended_answers(node, request):
        return bulk(encode(extended(decode(links.exchanges[-1][2]))))

    nodes = links.cluster.nodes
    for argv in QUERIES:
        links.replace = lambda node, request: None
        reply = reply_to(links, nodes[-1], argv)
        assert links.rounds()
        for node, request, answer in links.rounds():
            assert answer_of(nodes[node], encode(extended(decode(request)))) == decode(answer)
        links.replace = with_extended_answers
        assert reply_to(links, nodes[-1], argv) == reply


def test_missing_fields_have_defaults_and_a_later_version_is_refused(links):
    links.call(links.cluster.nodes[-1], "FT.AGGREGATE i * LOAD 1 @n".split())
    position, data, answer = links.rounds()[0]
    node, request = links.cluster.nodes[position], decode(data)
    message = {name: request["message"][name] for name in ("context", "argv")}
    assert answer_of(node, encode({"operation": request["operation"], "message": message})) == decode(answer)
    assert b"incomplete" in answer_of(node, encode(request | {"message": {}}))["error"]
    for change in ({"version": request["version"] + 1}, {"operation": b"new"}):
        assert answer_of(node, encode(request | change))["error"] == decode(RECORDED["unknown operation"])[1]
    assert answer_of(node, encode((b"unknown", ({},)))) == decode(RECORDED["unknown operation"])


@pytest.mark.parametrize(
    "request_", [None, (b"hold",), (b"hold", ()), (b"read", (0, None, b"info", (b"x",)))]
)
def test_a_malformed_request_is_refused(links, request_):
    node = links.cluster.nodes[0]
    assert error_of(node, "REPLCONF SHARD", node.node_id, encode(request_)) == "Malformed request"
