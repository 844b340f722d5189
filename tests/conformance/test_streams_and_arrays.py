"""Long runs of mostly valid commands on one stream or array, which reach states that short sequences do not.

Each reply is compared with the real server's, and a real replica of Gossamer must end with the same value.
GOSSAMER_EXAMPLES sets the number of runs.
"""

import os
import random
import re

import pytest

from support.servers import CURRENT_PEERS, start_gossamer, start_peer
from support.systems.replicas import attach, catch_up, value_of, without_times

pytestmark = pytest.mark.peers
RUNS = int(os.environ.get("GOSSAMER_EXAMPLES", "25"))

# (a|b) is a choice, # a small number, @ the id of a new entry and % that of a recent one.
STREAMS = [
    *["XADD k @ f v"] * 7,
    *["XREADGROUP GROUP (g|h) (c|d) COUNT (1|2|5) (|||NOACK) STREAMS k >"] * 3,
    *["XINFO GROUPS k", "XINFO STREAM k (|FULL)", "XDEL k %", "XACK k (g|h) % % %", "XPENDING k g (|- + 9)"],
    "XGROUP (CREATE|CREATE|SETID) k (g|h) (0|$|%) (||ENTRIESREAD #)",
    "XTRIM k (MAXLEN (|~) #|MINID (|~) %)",
    "XCLAIM k g c (0|0|9000000000000) % % (|FORCE) (|JUSTID)",
    "XAUTOCLAIM k g c (0|9000000000000) % COUNT 2",
]
TRIMMING = [
    "XTRIM k (MAXLEN (|~) #|MINID (|~) %|MAXLEN ~ # LIMIT #) (KEEPREF|DELREF|ACKED|ACKED)",
    "XADD k (KEEPREF|DELREF|ACKED) (|MAXLEN (|~) #|MINID (|~) %) @ f v",
    "(XDELEX k|XACKDEL k g) (|KEEPREF|DELREF|ACKED) IDS 2 % %",
]
NACKS = [
    *["XNACK k g (SILENT|FAIL|FATAL) IDS 2 % % (||RETRYCOUNT #) (|FORCE)"] * 2,
    "XREADGROUP GROUP g c (|COUNT #) CLAIM 1000000 (||NOACK) STREAMS k >",
    "XCLAIM k g c 0 % TIME @",
    "XCFGSET k (|IDMP-DURATION 10#) (|IDMP-MAXSIZE #)",
]
INDEX = "(#|#|#|#|#|1#|1#|409#|(x|-1|99999999#|1844674407370955161#))"
TEXT = "(a|Ab|#|-#|#.5|0.#|#e3#|a-long-text|(inf|-inf|1.0|007))"
ARRAYS = [
    f"ARSET k {INDEX} {TEXT} (|{TEXT}|# # # # # # # # # # #)", f"ARMSET k {INDEX} {TEXT} {INDEX} {TEXT}",
    f"ARINSERT k {TEXT} {TEXT}", f"ARRING k (#|1#) {TEXT} {TEXT}", f"(ARSEEK|ARGET) k {INDEX}",
    f"(ARDEL|ARDELRANGE|ARMGET) k {INDEX} {INDEX}", "ARGETRANGE k (#|1#) (#|2000000)",
    f"ARSCAN k {INDEX} {INDEX} (|LIMIT #)", "(ARLEN|ARCOUNT|ARNEXT|TYPE|OBJECT ENCODING) k", "ARLASTITEMS k # (|REV)",
    f"AROP k {INDEX} {INDEX} (SUM|MIN|MAX|AND|OR|XOR|USED|MATCH {TEXT})",
    f"ARGREP k (-|+|#) (-|+|{INDEX}) (EXACT|MATCH) {TEXT} (|GLOB a*|RE ^[[:alpha:]]+$|RE \\d.5|RE [\\d]) (|AND|OR) "
    "(|NOCASE) (|WITHVALUES) (|LIMIT #)",
]  # fmt: skip


def run_of(templates, seed):
    rng = random.Random(seed)
    last = 0
    yield from (["FLUSHALL"], ["SET", "text", "v"])
    if templates is not ARRAYS:
        yield ["XGROUP", "CREATE", "k", "g", "0", "MKSTREAM"]
        yield ["XGROUP", "CREATECONSUMER", "k", "g", "c"]
    for _ in range(80):
        text = rng.choice(templates)
        while "(" in text:
            text = re.sub(r"\(([^()]*)\)", lambda found: rng.choice(found[1].split("|")), text)
        last += "@" in text
        for mark, low, high in (("#", 0, 9), ("@", last, last), ("%", max(last - 7, 1), last + 1)):
            while mark in text:
                text = text.replace(mark, str(rng.randint(low, high)), 1)
        words = text.split()
        if rng.random() < 0.05:
            at = rng.randrange(2, len(words) + 1)
            words[at : at + 1] = rng.choice([[], ["x"]])
            words[1] = rng.choice(["k", "text", "missing"]) if words[1] == "k" else words[1]
        yield words


def comparable(words, reply):
    found = without_times(reply.plain())
    if reply.items() and words[0] == "XPENDING" and len(words) > 3:
        return [[entry, owner, min(idle, 0), count] for entry, owner, idle, count in reply.plain()]
    return reply.raw if words[0].startswith("AR") else found


@pytest.fixture(scope="module", params=CURRENT_PEERS)
def servers(request):
    compat = request.param
    arguments = ("--stream-node-max-entries", "3", "--repl-diskless-sync-delay", "0")
    with (
        start_peer(compat, *arguments) as real,
        start_peer(compat, *arguments) as replica,
        start_gossamer(compat, *arguments) as ours,
    ):
        attach(replica, ours)
        yield compat, ours, real, replica


def test_replies_are_those_of_the_real_server(servers):
    compat, ours, real, _ = servers
    for templates in [ARRAYS, STREAMS + TRIMMING + NACKS] if compat == "redis:8.8" else [STREAMS]:
        for seed in range(RUNS):
            run = list(run_of(templates, seed))
            with ours.client(2 + seed % 2) as first, real.client(2 + seed % 2) as second:
                for words, got, wanted in zip(run, first.pipeline(run), second.pipeline(run), strict=True):
                    assert comparable(words, got) == comparable(words, wanted), (seed, words)
                assert value_of(first, "k") == value_of(second, "k"), seed
                for source, target in ((first, second), (second, first)):
                    if payload := source.call("DUMP", "k").value:
                        restored = target.call("RESTORE", "copy", 0, payload)
                        assert value_of(target, "copy") == value_of(source, "k"), (seed, restored)


def test_a_real_replica_of_the_emulated_release_ends_with_the_same_value(servers):
    compat, ours, _, replica = servers
    claims = [each for each in NACKS if "CLAIM" in each]
    with ours.client() as first, replica.client() as second:
        for templates in (
            [ARRAYS, STREAMS + TRIMMING + NACKS] if compat == "redis:8.8" else [STREAMS + TRIMMING + claims]
        ):
            for seed in range(RUNS):
                first.pipeline(run_of(templates, seed))
                catch_up(first)
                assert value_of(first, "k") == value_of(second, "k"), seed
    assert "CRITICAL" not in replica.log.read_text()
