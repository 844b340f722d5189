"""Random runs of stream and array commands, made from templates."""

import random
import re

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
