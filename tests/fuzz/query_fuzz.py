"""Fuzzing search: damaged queries, options and schemas get a well-formed reply and never an internal error.

PYTHONPATH=src:tests python -m fuzz.query_fuzz --inputs 1000000 --seed 1
"""

import argparse
import random

from support.in_process.engines import new_client
from support.samples import search_corpus

PIECES = [
    *(bytes([code]) for code in b"()[]{}|-~%*:;\"'@$\\ \0\xff\xc3,.=<>!?"),
    *b'=> w\' @t: @g:{ @n:[ @n>= @p:[ @t|u: $w $n $v the inf nan 1e999 9223372036854775807 ismissing( ""'.split(),
    b"=>{$weight: 1e308}",
    b"=>{$slop: 1; $inorder: true}",
    b"=>[KNN $n @v $v AS d]",
    b"@v:[VECTOR_RANGE $n $v]",
]
OPTIONS = (
    "NOCONTENT,VERBATIM,NOSTOPWORDS,WITHSCORES EXPLAINSCORE,WITHSORTKEYS,WITHPAYLOADS,INORDER,SLOP 1,LIMIT 1 3,"
    "SORTBY t,SORTBY u DESC,SORTBY p,SORTBY v,SORTBY d,RETURN 4 n AS m $..t,INFIELDS 1 u,INKEYS 1 doc:1,FILTER n 0 5,"
    "GEOFILTER p 1 45 300 km,SCORER BM25STD.NORM,SCORER HAMMING,LANGUAGE chinese,HIGHLIGHT,SUMMARIZE,TIMEOUT 1"
)
WORDS = [
    "",
    "0",
    "-1",
    "inf",
    "nan",
    "1e308",
    "9223372036854775807",
    "AS",
    "NOINDEX",
    "SORTABLE",
    "TAG",
    b"\xff\r\n",
]


def damaged_query(rng):
    text = search_corpus.query(rng, 2, rng.randrange(3))[0].encode()
    for _ in range(rng.randrange(4)):
        at = rng.choice([len(text), rng.randint(0, len(text))])
        text = text[:at] + rng.choice([b"", *PIECES]) + text[at + rng.choice([0, 0, 1, 4]) :]
    return text


def damaged_words(rng, words):
    if words and rng.random() < 0.3:
        at = rng.randrange(len(words))
        words[at : at + rng.randrange(2)] = rng.sample(WORDS, rng.randrange(2))
    return words


def campaign(inputs, seed):
    """Returns how many queries were accepted."""
    rng = random.Random(seed)
    client = new_client()
    vector = "AS v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
    for on_json in (0, 1):
        created = client.call(
            *search_corpus.create_command(on_json, on_json), "$.v" if on_json else "v", *vector.split()
        )
        assert not created.is_error
    accepted = 0
    for number in range(inputs):
        if number % 20 == 0:
            key = rng.randrange(30)
            fields = search_corpus.document(rng) | {"v": [key] if key % 2 else b"abc?"}
            client.call(*search_corpus.write_command(f"doc:{key}", fields, key % 2))
        if number % 200 == 0:
            client.call("HELLO", rng.choice([2, 3]))
            client.call("FT.CREATE", "other", *damaged_words(rng, search_corpus.create_command("_", 0)[2:]))
            client.call("FT.INFO", "other")
            client.call("FT.DROPINDEX", "other")
        index = rng.randrange(2)
        start = rng.choice(
            [["FT.SEARCH", index]] * 4 + [["FT.EXPLAIN", index], ["FT.PROFILE", index, "SEARCH", "QUERY"]]
        )
        options = damaged_words(rng, " ".join(rng.sample(OPTIONS.split(","), rng.randrange(4))).split())
        params = ["PARAMS", 6, "w", rng.choice(WORDS), "n", rng.choice([3, 3, *WORDS]), "v", "abc?"]
        accepted += not client.call(
            *start, damaged_query(rng), *params, "DIALECT", rng.randint(1, 3), *options
        ).is_error
    return accepted


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--inputs", type=int, default=100_000)
    parser.add_argument("--seed", type=int, default=1)
    arguments = parser.parse_args()
    print(
        f"{campaign(arguments.inputs, arguments.seed)} of {arguments.inputs} queries accepted, no internal error"
    )
