"""RESTORE of hostile bytes: a little of the campaign of fuzz/payload_fuzz.py."""

import random

import pytest

from fuzz.payload_fuzz import Fuzzer, campaign, real_bodies


@pytest.mark.slow
def test_damaged_payloads_are_refused_or_give_valid_values() -> None:
    fuzzer = campaign(3000, seed=1)
    assert fuzzer.refused > 500
    assert {name.split()[0] for name in fuzzer.taken} == {"string", "list", "set", "hash", "zset", "stream"}
    for _ in range(1000):  # few damaged libraries still compile
        fuzzer.restore_functions()
    assert fuzzer.functions_taken > 0


def test_payloads_of_every_encoding_are_in_the_collection() -> None:
    kinds = {body[0] for body in real_bodies()}
    assert kinds >= {0, 2, 4, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21}
    assert Fuzzer(random.Random(1)).library_body[0] == 245


def test_without_the_deep_check_duplicate_members_are_accepted_and_harmless() -> None:
    fuzzer = campaign(400, seed=3, deep=False)
    assert fuzzer.taken["hash listpack"] > 5 and fuzzer.taken["set listpack"] > 5


def test_a_payload_whose_damage_has_made_it_an_array_gives_a_valid_array() -> None:
    fuzzer = Fuzzer(random.Random(1))
    payload = bytes.fromhex("1c0101008005d00000004006e000000000000b00a48cf987b5701da9")
    assert fuzzer.client.answer("RESTORE", "k", "0", payload) == b"OK"
    fuzzer.use(payload)
    assert [name.split()[0] for name in fuzzer.taken] == ["array"] and fuzzer.commands > 0
