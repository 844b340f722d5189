"""Indexes, aliases, synonyms and dictionaries belong to the whole cluster."""

import itertools
import os
import random
import sys
from pathlib import Path

import pytest

from gossamer.base.errors import ProtocolError
from gossamer.modules.search.definition import create_command
from gossamer.modules.search.shards.entries import dictionary_and_word, dictionary_prefix, joined
from gossamer.modules.shards.definitions import DELETIONS_KEPT_MS, Definitions, read_file
from gossamer.modules.shards.encoding import decode, encode
from support.systems.shards import (
    CREATE,
    DOCUMENTS,
    add_node,
    call,
    cluster_of,
    count,
    error_of,
    fields,
    fill,
    indexes,
    migrate,
    open_slot,
    raw_client,
)

CHANGES = (
    "FT.ALTER i SCHEMA ADD weight TAG",
    "FT.SYNUPDATE i g cat kitten",
    "FT.ALIASADD a i",
    "FT.DICTADD words one two three",
    "FT.DICTDEL words two",
)


def has_changes(node):
    return (
        fields(node, "a") == [b"t", b"n", b"weight"]
        and call(node, "FT.SYNDUMP i") == [b"cat", [b"g"], b"kitten", [b"g"]]
        and call(node, "FT.DICTDUMP words") == [b"one", b"three"]
    )


def file_of(node):
    return Path(node.directory, "nodes.conf.definitions")


@pytest.mark.parametrize("options", [{"replicas": 1}, {"replicas": 2, "durability": "quorum"}])
def test_a_change_is_on_every_node_before_the_reply(options):
    with cluster_of(**options) as cluster:
        call(cluster.nodes[0], CREATE)
        for number, change in enumerate(CHANGES):
            call(cluster.nodes[number % 3], change)
        assert all(map(has_changes, cluster.nodes))
        assert "already exists" in error_of(cluster.nodes[1], CREATE)
        fill(cluster)
        assert {count(node, "a", "kitten") for node in cluster.nodes} == {45}
        call(cluster.nodes[2], "FT.DROPINDEX a")
        assert [indexes(node) for node in cluster.nodes] == [[]] * len(cluster.nodes)
        assert sum(call(node, "DBSIZE") for node in cluster.primaries) == DOCUMENTS


def test_a_shard_that_was_down_gets_what_it_missed():
    with cluster_of(appendonly=True) as cluster:
        first, second, down = cluster.nodes
        fill(cluster)
        call(first, CREATE)
        call(first, "FT.CREATE dropped SCHEMA t TEXT")
        call(first, "FT.CREATE replaced SCHEMA t TEXT")
        down.kill()
        cluster.clock.shift(5)
        for change in (
            *CHANGES,
            "FT.DROPINDEX dropped",
            "FT.DROPINDEX replaced",
            "FT.CREATE replaced SCHEMA n NUMERIC",
        ):
            call(second, change)
        down.restart()
        cluster.wait_until_ok()
        assert count(down, "a", "kitten") == 45 and count(first, "replaced", "@n:[0 9]") == 10
        assert has_changes(down)
        assert [indexes(node) for node in cluster.nodes] == [[b"i", b"replaced"]] * 3


@pytest.mark.parametrize("keeps_file", [True, False])
def test_a_node_that_restarts_empty_gets_the_definitions_and_takes_none_away(keeps_file):
    with cluster_of() as cluster:
        call(cluster.nodes[0], CREATE)
        for node in cluster.nodes if keeps_file else cluster.nodes[:2]:
            node.kill()
            if not keeps_file:
                file_of(node).unlink()
            node.restart()
        cluster.clock.shift(4)
        assert [indexes(node) for node in cluster.nodes] == [[b"i"]] * 3


def test_a_new_shard_is_searched_from_its_first_key():
    with cluster_of(2) as cluster:
        fill(cluster)
        call(cluster.nodes[0], CREATE)
        new = add_node(cluster)
        source = cluster.get_node_from_key("d:1")
        open_slot(source, new, "d:1")
        migrate(source, new, "d:1")
        assert [count(node) for node in cluster.nodes] == [DOCUMENTS] * 3 and indexes(new) == [b"i"]


def test_the_index_of_a_single_shard_becomes_the_clusters_and_a_newcomer_cannot_replace_it():
    with cluster_of(1) as cluster:
        only = cluster.nodes[0]
        for change in (CREATE, *CHANGES):
            call(only, change)
        cluster.clock.shift(1)
        assert not file_of(only).exists()
        new = add_node(
            cluster, lambda node: call(node, "FT.CREATE i SCHEMA zzzzzzzzzzzzzzzzzzzzzzzzzzzzzzzz TEXT")
        )
        assert has_changes(new) and has_changes(only) and file_of(only).exists()
        new.execute("CLUSTER", "REPLICATE", only.node_id)
        cluster.clock.shift(3)
        assert has_changes(new) and not file_of(only).exists() and not file_of(new).exists()


def test_shards_that_come_with_their_own_words_keep_them_all():
    with cluster_of() as cluster:
        foreign = add_node(cluster, builtin_modules=False)
        for node, word in zip(cluster.nodes, ("one", "two", "three"), strict=False):
            assert call(node, "FT.DICTADD words shared", word) == 2
        foreign.kill()
        for node in cluster.nodes[:3]:
            node.execute("CLUSTER", "FORGET", foreign.node_id)
        cluster.clock.shift(5)
        words = [b"one", b"shared", b"three", b"two"]
        assert [call(node, "FT.DICTDUMP words") for node in cluster.nodes[:3]] == [words] * 3
        call(cluster.nodes[0], "FT.DICTDEL words one")
        cluster.clock.shift(2)
        assert [call(node, "FT.DICTDUMP words") for node in cluster.nodes[:3]] == [words[1:]] * 3


def test_snapshots_bring_back_a_dropped_index_only_without_the_files_of_definitions():
    with cluster_of(2) as cluster:
        call(cluster.nodes[0], CREATE)
        for node in cluster.nodes:
            call(node, "SAVE")
        call(cluster.nodes[0], "FT.DROPINDEX i")
        for removes_files in (False, True):
            for node in cluster.nodes:
                node.kill()
                if removes_files:
                    file_of(node).unlink()
            for node in cluster.nodes:
                node.restart()
            cluster.clock.shift(5)
            assert [indexes(node) for node in cluster.nodes] == [[b"i"] * removes_files] * 2
            assert removes_files or "which the cluster has dropped" in "".join(cluster.nodes[0].log)


def test_a_failover_that_loses_the_write_keeps_the_index():
    with cluster_of(replicas=1) as cluster:
        fill(cluster)
        primary, replica = cluster.nodes[0], cluster.nodes[3]
        cluster.partition(replica)
        call(primary, CREATE)
        primary.kill()
        cluster.heal()
        cluster.wait_for_failover()
        assert replica.is_primary and count(replica) == DOCUMENTS


def test_a_minority_creates_no_index():
    with cluster_of() as cluster:
        cluster.partition(cluster.nodes[0])
        assert "nothing was changed" in error_of(cluster.nodes[0], CREATE)
        cluster.heal()
        cluster.clock.shift(5)
        assert [indexes(node) for node in cluster.nodes] == [[]] * 3


def call_in_transaction(node, line):
    with raw_client(node).pipeline() as transaction:
        return transaction.execute_command(*line.split()).execute()[0]


def change_apart(nodes, call=call, **login):
    """Changes on three nodes, each of which may be unaware of the others'."""
    for number, node in enumerate(nodes):
        assert call(node, f"FT.ALTER i SCHEMA ADD f{number} TEXT", **login) == b"OK"
        assert call(node, f"FT.SYNUPDATE i g{number} cat cat{number}", **login) == b"OK"
        assert call(node, f"FT.ALIASADD a{number} i", **login) == b"OK"
        assert call(node, f"FT.DICTADD words word{number}", **login) == 1
    assert call(nodes[1], "FT.DICTDEL words old", **login) == 1


def prepare_changes(cluster, **login):
    call(cluster.nodes[0], CREATE, **login)
    call(cluster.nodes[0], "FT.DICTADD words old kept", **login)
    fill(cluster, **login)


def check_changes(nodes, **login):
    """A query brings the nodes up to date."""
    for node in nodes:
        assert [count(node, f"a{number}", f"cat{number}", **login) for number in range(3)] == [45] * 3
        corrections = call(node, "FT.SPELLCHECK i word9 TERMS INCLUDE words", **login)
        assert [word for _, word in corrections[0][2]] == b"word0 word1 word2".split()
        assert call(node, "FT.DICTDUMP words", **login) == b"kept word0 word1 word2".split()
    schemas = [fields(node, **login) for node in nodes]
    assert schemas[0] == schemas[1] == schemas[2] and sorted(schemas[0]) == b"f0 f1 f2 n t".split()


def test_changes_on_both_sides_of_a_partition_are_all_kept():
    with cluster_of() as cluster:
        prepare_changes(cluster)
        for node in cluster.nodes:
            cluster.partition(node)
        change_apart(cluster.nodes)
        cluster.heal()
        cluster.wait_until_ok()
        check_changes(cluster.nodes)


def test_changes_beside_a_node_that_cannot_take_part_are_all_kept():
    with cluster_of() as cluster:
        nodes = list(cluster.nodes)
        prepare_changes(cluster)
        foreign = add_node(cluster, builtin_modules=False)
        change_apart(nodes)
        foreign.kill()
        for node in nodes:
            node.execute("CLUSTER", "FORGET", foreign.node_id)
        check_changes(nodes)


@pytest.mark.parametrize("password", ["", "outdated"])
def test_changes_while_the_nodes_cannot_log_in_are_all_kept(password):
    login = {"password": "secret"}
    with cluster_of(requirepass="secret") as cluster:
        prepare_changes(cluster, **login)
        for node in cluster.nodes:
            node.execute("CONFIG", "SET", "masterauth", password)
            node.execute("CLIENT", "KILL", "TYPE", "normal")
        change_apart(cluster.nodes, **login)
        cluster.clock.shift(30)
        first = cluster.nodes[0]
        assert call(first, "FT.DICTDUMP words", **login) == [b"kept", b"old", b"word0"]
        assert fields(first, scope=(), **login) == [b"t", b"n", b"f0"]
        for line in ("FT.SEARCH i *", "FT.DROPINDEX i DD"):
            assert "set masterauth" in error_of(first, line, **login)
        warnings = [line for line in first.log if "set masterauth" in line]
        assert len(warnings) == 2 and "secret" not in "".join(warnings)  # one for each other node
        for node in cluster.nodes:
            node.execute("CONFIG", "SET", "masterauth", "secret")
        cluster.clock.shift(12)
        assert len(call(first, "FT.DICTDUMP words", **login)) == 4
        check_changes(cluster.nodes, **login)


def test_a_shard_with_all_slots_needs_no_login_on_a_primary_without_any():
    login = {"password": "secret"}
    with cluster_of(1, requirepass="secret") as cluster:
        only = cluster.nodes[0]
        add_node(cluster, requirepass="another")
        for change in (CREATE, *CHANGES):
            call(only, change, **login)
        fill(cluster, **login)
        assert count(only, "a", "kitten", **login) == 45
        assert call(only, "FT.DROPINDEX i DD", **login) == b"OK" and call(only, "DBSIZE", **login) == 0


def test_a_drop_prevails_over_a_later_change_on_a_node_that_has_not_heard_of_it():
    with cluster_of() as cluster:
        first, _, apart = cluster.nodes
        for name in ("dropped", "replaced"):
            call(first, f"FT.CREATE {name} SCHEMA t TEXT")
        cluster.partition(apart)
        for change in (
            "FT.DROPINDEX dropped",
            "FT.DROPINDEX replaced",
            "FT.CREATE replaced SCHEMA n NUMERIC",
        ):
            call(first, change)
        for name in ("dropped", "replaced"):
            call(apart, f"FT.ALTER {name} SCHEMA ADD late TAG")
        cluster.heal()
        cluster.clock.shift(5)
        for node in cluster.nodes:
            assert indexes(node) == [b"replaced"] and fields(node, "replaced") == [b"n"]


def test_a_later_change_prevails_even_if_it_has_changed_nothing_on_its_node():
    with cluster_of() as cluster:
        first, _, apart = cluster.nodes
        for line in (CREATE, "FT.CREATE j SCHEMA t TEXT", "FT.ALIASADD a i", "FT.DICTADD words stays"):
            call(first, line)
        cluster.partition(apart)
        for line in ("FT.ALIASUPDATE a j", "FT.DICTDEL words stays", "FT.DICTADD words goes"):
            call(first, line)
        cluster.clock.shift(1)
        later = ("FT.ALIASUPDATE a i", "FT.DICTADD words stays", "FT.DICTDEL words goes")
        assert [call(apart, line) for line in later] == [b"OK", 0, 0]
        cluster.heal()
        cluster.clock.shift(5)
        for node in cluster.nodes:
            assert call(node, "FT._ALIASLIST") == [b"a", b"i"] and call(node, "FT.DICTDUMP words") == [
                b"stays"
            ]


def test_an_alias_ends_with_an_index_that_another_node_has_dropped():
    with cluster_of() as cluster:
        first, _, apart = cluster.nodes
        call(first, CREATE)
        cluster.partition(apart)
        call(first, "FT.DROPINDEX i")
        call(apart, "FT.ALIASADD a i")
        cluster.heal()
        cluster.clock.shift(5)
        for line in ("PING", CREATE):
            call(first, line)
            for node in cluster.nodes:
                assert (
                    "no such index" in error_of(node, "FT.SEARCH a *") and call(node, "FT._ALIASLIST") == []
                )


@pytest.mark.slow
@pytest.mark.parametrize("silent", range(6))
def test_a_silent_node_delays_a_change_only_briefly_and_gets_it_later(silent):
    with cluster_of(replicas=1, cluster_node_timeout=60_000) as cluster:
        asked = cluster.nodes[0 if silent else 1]
        call(asked, CREATE)
        cluster.nodes[silent].pause()
        for change in CHANGES:
            began_us = cluster.clock.now_us()
            call(asked, change)
            assert cluster.clock.now_us() - began_us < 3_500_000  # simulated time
        cluster.nodes[silent].resume()
        cluster.clock.shift(2)
        assert all(map(has_changes, cluster.nodes))
        assert call(cluster.nodes[2], "FT.CREATE j SCHEMA t TEXT") == b"OK"


def test_a_shard_with_too_few_replicas_applies_a_change():
    with cluster_of() as cluster:
        fill(cluster)
        call(cluster.nodes[0], CREATE)
        cluster.nodes[1].execute("CONFIG", "SET", "min-replicas-to-write", 1)
        for change in CHANGES:
            call(cluster.nodes[0], change)
        assert count(cluster.nodes[0], "a", "kitten") == 45
        assert "replicas" in error_of(cluster.nodes[1], "FT.DICTADD words more")


def test_changing_a_word_compares_no_other_word():
    with cluster_of(replicas=1) as cluster:
        call(cluster.nodes[0], "FT.DICTADD words", *range(500))
        cluster.clock.shift(1)
        call(cluster.nodes[1], "FT.DICTADD words more")
        assert all(len(node.running().server.cluster.shards.keeper.unchecked) <= 1 for node in cluster.nodes)
        cluster.clock.shift(1)
        assert all(node.running().server.cluster.shards.keeper.unchecked == {} for node in cluster.nodes)
        assert [len(call(node, "FT.DICTDUMP words")) for node in cluster.nodes] == [501] * 6


def test_the_text_field_that_sets_maxtextfields_rebuilds_nothing():
    with cluster_of() as cluster:
        fill(cluster)
        schema = " ".join(f"t{number} TEXT" for number in range(32))
        call(cluster.nodes[0], f"FT.CREATE i SKIPINITIALSCAN SCHEMA {schema}")
        call(cluster.get_node_from_key("new"), "HSET new t0 red")
        call(cluster.nodes[1], "FT.ALTER i SKIPINITIALSCAN SCHEMA ADD t TEXT")
        cluster.clock.shift(2)
        assert [(len(fields(node)), count(node)) for node in cluster.nodes] == [(33, 1)] * 3


def test_changes_in_transactions_on_several_nodes_are_all_kept():
    with cluster_of() as cluster:
        prepare_changes(cluster)
        change_apart(cluster.nodes, call_in_transaction)
        check_changes(cluster.nodes)


def test_changes_on_several_nodes_at_once_are_all_kept():
    with cluster_of() as cluster:
        call(cluster.nodes[0], CREATE)
        connections = [
            raw_client(cluster.nodes[number % 3]).connection_pool.get_connection() for number in range(9)
        ]
        cluster.nodes[0].pause()
        for number, connection in enumerate(connections):
            connection.send_command("FT.ALTER", "i", "SCHEMA", "ADD", f"f{number}", "TAG")
        cluster.nodes[0].resume()
        assert [connection.read_response() for connection in connections] == [b"OK"] * 9
        assert len(fields(cluster.nodes[0])) == 11
        assert fields(cluster.nodes[0]) == fields(cluster.nodes[1]) == fields(cluster.nodes[2])


def test_a_change_in_a_transaction_reaches_the_others():
    with cluster_of() as cluster:
        fill(cluster)
        with raw_client(cluster.nodes[0]).pipeline() as transaction:
            transaction.execute_command(*CREATE.split()).execute_command("FT.SEARCH", "i", "*")
            created, refused = transaction.execute(raise_on_error=False)
        assert created == b"OK" and "not supported in a transaction or script" in str(refused)
        assert count(cluster.nodes[1]) == DOCUMENTS


def test_flushing_drops_the_indexes_unless_the_node_has_no_slots():
    with cluster_of(2) as cluster:
        call(cluster.nodes[0], CREATE)
        call(add_node(cluster), "FLUSHALL")
        cluster.clock.shift(2)
        assert [indexes(node) for node in cluster.nodes] == [[b"i"]] * 3
        call(cluster.nodes[1], "FLUSHALL")
        assert "no such index" in error_of(cluster.nodes[0], "FT.SEARCH i *")
        cluster.clock.shift(2)
        assert [indexes(node) for node in cluster.nodes] == [[]] * 3
        assert call(cluster.nodes[0], CREATE) == b"OK"


def test_documents_are_deleted_everywhere_or_the_index_stays():
    with cluster_of(appendonly=True, cluster_require_full_coverage=False) as cluster:
        first, _, down = cluster.nodes
        fill(cluster)
        call(cluster.get_node_from_key("other"), "HSET other t red")
        call(first, CREATE)
        down.kill()
        assert "does not answer" in error_of(first, "FT.DROPINDEX i DD")
        down.restart()
        cluster.wait_until_ok()
        assert indexes(first) == [b"i"] and count(first) == DOCUMENTS
        assert call(first, "FT.DROPINDEX i DD") == b"OK"
        for node in cluster.nodes:
            node.restart()
        assert [key for node in cluster.nodes for key in node.execute("KEYS", "*")] == [b"other"]


def test_a_temporary_index_lasts_while_any_shard_uses_it():
    with cluster_of() as cluster:
        call(cluster.nodes[0], "FT.CREATE i PREFIX 1 d: TEMPORARY 5 SCHEMA t TEXT")
        fill(cluster)
        for number in range(8):
            cluster.clock.shift(2)
            call(cluster.get_node_from_key("d:1"), "HSET d:1 t", f"word{number}")
        assert sum(call(node, "DBSIZE") for node in cluster.nodes) == DOCUMENTS
        cluster.clock.shift(7)
        assert [(indexes(node), call(node, "DBSIZE")) for node in cluster.nodes] == [([], 0)] * 3


def test_a_newcomers_temporary_index_deletes_no_key_of_the_cluster():
    with cluster_of(2) as cluster:
        fill(cluster)
        add_node(cluster, lambda node: call(node, "FT.CREATE left TEMPORARY 10 SCHEMA t TEXT"))
        cluster.clock.shift(20)
        assert [indexes(node) for node in cluster.nodes] == [[]] * 3
        assert sum(call(node, "DBSIZE") for node in cluster.nodes) == DOCUMENTS


def test_skipinitialscan_applies_to_every_shard():
    with cluster_of() as cluster:
        fill(cluster)
        call(cluster.nodes[0], "FT.CREATE i SKIPINITIALSCAN SCHEMA t TEXT")
        assert count(cluster.nodes[1]) == 0


def test_a_damaged_file_stops_the_start_with_advice():
    with cluster_of() as cluster:
        node = cluster.nodes[0]
        call(node, CREATE)
        node.kill()
        os.truncate(file_of(node), 40)
        with pytest.raises(Exception, match="definitions is damaged. Remove it"):
            node.restart()


def test_entries_merge_alike_in_any_order_and_old_deletions_are_forgotten():
    one, other = {b"a": (5, b"x"), b"b": (7, b"")}, {b"a": (5, b"y"), b"b": (6, b"z"), b"c": (1, b"w")}
    merged, reverse = Definitions(one), Definitions(other)
    assert merged.merge(other, 10, joined) == [b"a", b"c"] and reverse.merge(one, 10, joined) == [b"b"]
    assert merged.entries == {b"a": (5, b"y"), b"b": (7, b""), b"c": (1, b"w")}
    assert merged.digest == reverse.digest == Definitions(merged.entries).digest != Definitions(one).digest
    assert merged.successors({b"a": b"", b"d": b"v"}, 3) == {b"a": (6, b""), b"d": (3, b"v")}
    assert reverse.merge({}, DELETIONS_KEPT_MS + 6, joined) == []
    assert reverse.merge({}, DELETIONS_KEPT_MS + 8, joined) == [b"b"] and sorted(reverse.entries) == [
        b"a",
        b"c",
    ]
    assert reverse.merge({b"b": (7, b""), b"c": (2, b"")}, DELETIONS_KEPT_MS + 8, joined) == [b"c"]
    assert reverse.digest == Definitions({b"a": (5, b"y")}).digest
    content = merged.file_content()
    assert read_file(content) == merged.entries
    for at in range(len(content)):
        with pytest.raises(ProtocolError):
            read_file(content[:at] + bytes([content[at] ^ 1]) + content[at + 1 :])


def test_copies_of_an_index_become_equal_in_any_order_of_merging():
    rng = random.Random(1)
    for _ in range(200):
        copies = [
            (
                [b"FT.CREATE", b"i", *rng.choice([[], [b"MAXTEXTFIELDS"]]), b"SCHEMA"],
                [[name, rng.choice([b"TAG", b"GEO"])] for name in rng.sample([b"a", b"b", b"c", b"d"], 2)],
                [(word, b"g") for word in rng.sample([b"x", b"y", b"z"], rng.randrange(3))],
            )
            for _ in range(4)
        ]
        contents = [encode(copy) for copy in copies]
        pairs = list(itertools.permutations(range(4), 2))
        for _ in range(4):
            for one, other in rng.sample(pairs, len(pairs)):
                result = joined(b"index i", contents[one], contents[other])
                assert result == joined(b"index i", contents[other], contents[one])
                contents[one] = result
        assert len(set(contents)) == 1
        _, all_fields, synonyms = decode(contents[0])
        assert sorted(field[0] for field in all_fields) == sorted({f[0] for each in copies for f in each[1]})
        assert sorted(synonyms) == sorted({pair for each in copies for pair in each[2]})


@pytest.mark.parametrize("dictionary", [b"", b"a", b"a b", b"1 a ", b"\xff\0"])
def test_the_name_of_a_words_entry_is_unambiguous(dictionary):
    for word in (b"b", b" b", b"1 a b"):
        assert dictionary_and_word(dictionary_prefix(dictionary) + word) == (dictionary, word)


def test_a_change_examines_only_the_index_that_it_names():
    described = set()

    def note(frame, event, argument):
        if event == "call" and frame.f_code is create_command.__code__:
            described.add(frame.f_locals["schema"].name)

    with cluster_of(2, replicas=1) as cluster:
        for number in range(5):
            call(cluster.nodes[0], f"FT.CREATE other{number} SCHEMA t TEXT")
        cluster.clock.shift(1)
        sys.setprofile(note)
        try:
            for line in (CREATE, *CHANGES, "FT.DROPINDEX a"):
                cluster.nodes[0].execute(*line.split())
                cluster.clock.shift(0.2)
        finally:
            sys.setprofile(None)
        assert described == {b"i"} and [len(indexes(node)) for node in cluster.nodes] == [5] * 4


def test_every_definition_that_a_node_cannot_apply_is_logged_once():
    with cluster_of(2) as cluster:
        for name in "ij":
            call(cluster.nodes[0], f"FT.CREATE {name} SCHEMA t TEXT")
        node = add_node(cluster, rename_command=("FT.CREATE", "hidden"))
        cluster.clock.shift(5)
        lines = [line for line in node.log if "Cannot apply" in line]
        assert [sum(f"index {name}" in line for line in lines) for name in "ij"] == [1, 1]


def test_a_failed_save_is_logged_each_time_and_repeated_until_it_succeeds():
    with cluster_of(2) as cluster:
        node = cluster.nodes[0]
        obstacle = Path(f"{file_of(node)}.tmp-{os.getpid()}")
        for failures, name in enumerate("ij", 1):
            obstacle.mkdir()
            assert "cannot save" in error_of(node, f"FT.CREATE {name} SCHEMA t TEXT")
            cluster.clock.shift(3)
            assert sum("cannot save" in line for line in node.log) == failures
            obstacle.rmdir()
            cluster.clock.shift(2)
            assert f"index {name}".encode() in read_file(file_of(node).read_bytes())
