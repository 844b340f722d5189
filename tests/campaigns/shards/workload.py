"""Seeded definitions, writes and queries for search and time series. Few distinct values, so that ties are common."""

import json
import struct

from support.samples import search_corpus
from support.samples.search_corpus import WORDS

DOCUMENTS = 150
SERIES = 16
METRICS = ("L2", "IP", "COSINE")
NAMES = ["john", "jon", "smith", "smyth", "ann"]
SCORERS = "TFIDF TFIDF.DOCNORM BM25 BM25STD BM25STD.NORM BM25STD.TANH DISMAX DOCSCORE HAMMING".split()
FIELDS = {
    "t": "TEXT WEIGHT 2 SORTABLE",
    "u": "TEXT",
    "who": "TEXT WEIGHT 0.3 PHONETIC dm:en",
    "g": "TAG INDEXMISSING",
    "k": "TAG SORTABLE",
    "n": "NUMERIC",
    "x": "NUMERIC SORTABLE",
    "p": "GEO",
} | {metric: f"VECTOR FLAT 6 TYPE FLOAT32 DIM 3 DISTANCE_METRIC {metric}" for metric in METRICS}
EXPRESSIONS = [
    "@x*2",
    "floor(@x)%3",
    "upper(@k)",
    "strlen(@t)",
    "exists(@n) && @n>0",
    "split(@t,' ')",
    "format('%s-%s',@k,@x)",
    "matched_terms()",
    "log(@x)",
    "1/floor(@x)",
    "sqrt(@x-2)",
    "@n+1",  # fails for a row without n
]
CONDITIONS = ["@x>1", "@k!='a'", "exists(@u)", "strlen(@t)>8", "exists(@n) && @n<5", "@x>100"]
REDUCERS = [
    "COUNT 0",
    *(f"{name} 1 @{field}" for name in ("SUM", "MIN", "MAX", "AVG", "STDDEV") for field in "nx"),
    *(f"{name} 1 @{field}" for name in ("COUNT_DISTINCT", "COUNT_DISTINCTISH", "TOLIST") for field in "gt"),
    "TOLIST 1 @__key",
    "FIRST_VALUE 1 @t",
    "FIRST_VALUE 4 @t BY @n DESC",
    "FIRST_VALUE 3 @__key BY @x",
    "QUANTILE 2 @x 0.5",
    "RANDOM_SAMPLE 2 @k 1000",  # all values, so the same on both sides
]
MISTAKES = [
    "FT.SEARCH none *",
    "FT.SEARCH hashes (((",
    "FT.SEARCH hashes * LIMIT 0",
    "FT.SEARCH none * LIMIT 0",
    "FT.SEARCH hashes * SORTBY none",
    "FT.SEARCH hashes @none:red DIALECT 2",
    "FT.SEARCH hashes ismissing(@n) DIALECT 2",
    "FT.SEARCH hashes $none DIALECT 2",
    "FT.SEARCH hashes red SCORER none",
    "FT.AGGREGATE none *",
    "FT.AGGREGATE hashes ((( GROUPBY 1",
    "FT.AGGREGATE hashes * GROUPBY 1 @none",
    "FT.AGGREGATE hashes * SORTBY 1 @none",
    "FT.AGGREGATE hashes * GROUPBY 1 @k APPLY @t AS y",
    "FT.HYBRID hashes SEARCH red VSIM @t $q PARAMS 2 q x",
    "FT.HYBRID hashes SEARCH red VSIM @L2 $q PARAMS 2 q x",
    "FT.HYBRID none SEARCH red",
    "FT.CURSOR READ hashes 12345",
    "FT.CURSOR DEL hashes 12345",
    "FT.CURSOR READ none 12345",
    "FT.TAGVALS hashes n",
    "FT.TAGVALS hashes none",
    "FT.TAGVALS none g",
    "FT.INFO none",
    "FT.MGET none a",
    "FT.SPELLCHECK hashes rad TERMS INCLUDE none",
    "FT.SPELLCHECK none rad",
    "TS.MGET FILTER kind!=a",
    "TS.MRANGE - + FILTER",
    "TS.MRANGE - + AGGREGATION none 5 FILTER kind=a",
    "TS.QUERYINDEX kind",
]


def key_of(prefix, number):
    """Half of the keys have one of a few hash tags, so some slots hold many."""
    return f"{prefix}:{{{number % 14}}}{number}" if number % 2 else f"{prefix}:{number}"


def field_words(index, name, kind):
    return (f"$.{name} AS {name} {kind}" if index == "json" else f"{name} {kind}").split()


def creation(index):
    fields = [word for name, kind in FIELDS.items() for word in field_words(index, name, kind)]
    source = "JSON PREFIX 1 j: SCORE_FIELD $.s" if index == "json" else "HASH PREFIX 1 h: SCORE_FIELD s"
    payload = [] if index == "json" else ["PAYLOAD_FIELD", "load"]
    return ["FT.CREATE", index, "ON", *source.split(), *payload, "SCHEMA", *fields]


class Workload:
    def __init__(self, rng, documents=DOCUMENTS):
        self.rng = rng
        self.documents = documents

    def maybe(self, chance, *words):
        return list(words) if self.rng.random() < chance else []

    def counted(self, option, choices, most, each=lambda word: [word]):
        chosen = self.rng.sample(choices, self.rng.randint(1, most))
        words = [word for choice in chosen for word in each(choice)]
        return [option, len(words), *words]

    def vector(self):
        return [self.rng.randint(1, 3), self.rng.randint(-2, 2), self.rng.randint(0, 2) / 10]

    def blob(self):
        return struct.pack("<3f", *self.vector())

    def key(self, prefixes="hhjs"):
        prefix = self.rng.choice(prefixes)
        return key_of(prefix, self.rng.randrange(SERIES if prefix == "s" else self.documents))

    # -- definitions and writes ---------------------------------------------------------------------------

    def first_definitions(self):
        aliases = [["FT.ALIASADD", "alias", "hashes"], ["FT.DICTADD", "words", "reed", "cut"]]
        return [creation("hashes"), creation("json"), *aliases]

    def first_writes(self):
        sizes = {"h": self.documents, "j": self.documents // 2, "s": SERIES}
        return [self.write_to(key_of(prefix, at)) for prefix, size in sizes.items() for at in range(size)]

    def definitions(self):
        """Commands that change a definition, and the writes that restore what they delete."""
        rng = self.rng
        index = rng.choice(["hashes", "json"])
        again = [self.write_to(self.key("j")) for _ in range(self.documents // 2)]
        return rng.choice(
            [
                [["FT.SYNUPDATE", index, rng.randrange(3), *rng.sample(WORDS, 2)]],
                [["FT.SYNUPDATE", index, rng.randrange(3), *rng.sample(WORDS + NAMES, 3)]],
                [["FT.ALTER", index, "SCHEMA", "ADD", *field_words(index, "late", "TEXT")]],
                [["FT.ALIASUPDATE", "alias", index]],
                [["FT.ALIASDEL", "alias"], ["FT.ALIASADD", "alias", index]],
                [[rng.choice(["FT.DICTADD", "FT.DICTDEL"]), "words", *rng.sample(WORDS, 3)]],
                [["FT.DROPINDEX", index], creation(index), ["FT.ALIASUPDATE", "alias", index]],
                [
                    ["FT.DROPINDEX", "json", "DD"],
                    creation("json"),
                    ["FT.ALIASUPDATE", "alias", index],
                    *again,
                ],
                [creation(index)],
            ]
        )

    def write(self):
        key = self.key()
        if self.rng.random() < 0.25:
            return self.rng.choice([["DEL", key], ["DEL", key], ["EXPIRE", key, 100_000]])
        return self.write_to(key)

    def write_to(self, key):
        rng = self.rng
        if key.startswith("s"):
            labels = ["kind", rng.choice("ab"), *self.maybe(0.8, "site", rng.choice("xyz"))]
            sample = [rng.randrange(1, 12), rng.randrange(50) / 10]
            return ["TS.ADD", key, *sample, "ON_DUPLICATE", "LAST", "LABELS", *labels]
        optional = {
            "who": " ".join(rng.choices(NAMES, k=rng.randint(1, 3))),
            "late": rng.choice([*WORDS, f"rare{rng.randrange(40)}"]),
            "s": rng.choice([0.25, 0.5]),
            "load": rng.choice(["aaaaaaaa", "aaaaaaab", "abcdefgh"]),
        } | {metric: self.vector() if key.startswith("j") else self.blob() for metric in METRICS}
        fields = search_corpus.document(rng) | {"k": rng.choice("abcD"), "x": rng.randrange(40) / 10}
        fields |= {name: value for name, value in optional.items() if rng.random() < 0.8}
        if rng.random() < 0.3:  # words and tags that most shards lack
            fields["t"] += f" rare{rng.randrange(40)}"
            fields["g"] = [*fields.get("g", []), f"rare{rng.randrange(40)}"]
        if rng.random() < 0.02:
            fields["n"] = "no number"
        if key.startswith("j"):
            return ["JSON.SET", key, "$", json.dumps(fields)]
        return search_corpus.write_command(key, fields, False)

    # -- queries ------------------------------------------------------------------------------------------

    def query(self):
        kinds = [self.search, self.aggregation, self.hybrid, self.inspection, self.series, self.mistake]
        return self.rng.choices(kinds, [10, 7, 2, 2, 2, 1])[0]()

    def mistake(self):
        return self.rng.choice(MISTAKES).split()

    def index(self):
        return self.rng.choice(["hashes", "hashes", "json", "alias"])

    def condition(self, dialect):
        rng = self.rng
        word, other = rng.sample(WORDS, 2)
        rare = f"rare{rng.randrange(40)}"
        usual = search_corpus.query(rng, dialect, rng.randrange(4))[0]
        special = [
            "*",
            word,
            f"{word} {other}",
            f"{word}|{rare}|{other}",
            f"{rng.choice(NAMES)} ~{word}",
            f"@who:({rng.choice(NAMES)})=>{{$phonetic:false}}",
            f"({word})=>{{$weight:0.3}} ({other})=>{{$weight:2.5}}",
            f"({word} {other})=>{{$slop:1;$inorder:true}}",
            f"~{rare}",
            f"rare{rng.randrange(4)}*",
            f"%{rare}%",
            f"@late:{word}",
            f"@g:{{rare*|{rare}|ne*}}",
            "@k:{a|d}",
            f"@x:[{rng.randrange(3)} +inf]",
        ]
        one, two = rng.sample(special[1:], 2)
        return rng.choice([usual, usual, rng.choice(special), f"({one}) ({two})", f"({one})|({usual})", "*"])

    def matching(self):
        """A query with its options, and whether it yields the distance `d`."""
        rng = self.rng
        dialect = rng.choice([1, 2, 2, 2, 3, 4])
        text = self.condition(dialect)
        options = ["DIALECT", dialect, *self.maybe(0.6, "SCORER", rng.choice(SCORERS))]
        options += self.maybe(0.1, "VERBATIM") + self.maybe(0.05, "SLOP", 1) + self.maybe(0.05, "INORDER")
        has_distance = dialect > 1 and rng.random() < 0.3
        if has_distance:
            metric = rng.choice(METRICS)
            near = f"@{metric}:[VECTOR_RANGE {rng.choice([0.05, 0.5, 3])} $q]=>{{$YIELD_DISTANCE_AS:d}}"
            knn = f"=>[KNN {rng.choice([0, 1, 5, 20, 130, 999])} @{metric} $q AS d]"
            joined = near if text == "*" else f"({text}){rng.choice(' |')}({near})"
            text = rng.choice([f"*{knn}", f"({text}){knn}", f"({text}){knn}", near, joined])
            options += ["PARAMS", 2, "q", self.blob()]
        return text, options, has_distance

    def limit(self, chance):
        offset = self.rng.choice([0, 0, 0, 3, 20, 60, 110])
        return self.maybe(chance, "LIMIT", offset, self.rng.choice([0, 1, 5, 10, 30, 200]))

    def search(self):
        rng, maybe = self.rng, self.maybe
        text, options, has_distance = self.matching()
        fields = [*"tugknx", "who", *["d"] * 4 * has_distance]
        returned = self.counted("RETURN", fields, 3, lambda name: [name, *maybe(0.2, "AS", f"as_{name}")])
        return [
            *("FT.SEARCH", self.index(), text, *options, *self.limit(0.6)),
            *maybe(0.7, "WITHSCORES", *maybe(0.15, "EXPLAINSCORE")),
            *maybe(0.4, "SORTBY", rng.choice(fields), rng.choice(["ASC", "DESC"])),
            *maybe(0.2, "WITHSORTKEYS"),
            *maybe(0.1, "WITHPAYLOADS"),
            *maybe(0.3, "PAYLOAD", "aaaaaaaa"),
            *rng.choice([[], ["NOCONTENT"], returned]),
            *maybe(0.15, "HIGHLIGHT", *maybe(0.5, "FIELDS", 1, "t")),
            *maybe(0.08, "SUMMARIZE", "FIELDS", 1, "u", "LEN", 2),
            *maybe(0.1, "INKEYS", 30, *(self.key("hhj") for _ in range(30))),
            *maybe(0.07, *self.counted("INFIELDS", ["t", "u", "who"], 2)),
            *maybe(0.07, "FILTER", "n", -5, 12),
            *maybe(0.05, "GEOFILTER", "p", 0, 48, 600, "km"),
        ]

    def sorting(self, names):
        rng = self.rng
        keys = self.counted("SORTBY", names, 2, lambda name: [f"@{name}", rng.choice(["ASC", "DESC"])])
        return keys + self.maybe(0.5, "MAX", rng.choice([3, 25, 500]))

    def steps(self, names):
        """`names` are the properties that the query adds."""
        rng = self.rng
        names = [*"tugknx", "__key", *names * 2]
        steps = []
        kinds = ["LOAD", "LOAD", "APPLY", "APPLY", "FILTER", "SORTBY", "LIMIT"]
        for kind in rng.sample(kinds, rng.randrange(5)):
            if kind == "LOAD":
                loaded = self.counted("LOAD", names, 3, lambda n: [f"@{n}", *self.maybe(0.1, "AS", "x")])
                steps += rng.choice([["LOAD", "*"], loaded, loaded, loaded])
            elif kind == "APPLY":
                names.append(rng.choice(["y", "y", "z", "n"]))
                steps += ["APPLY", rng.choice(EXPRESSIONS), "AS", names[-1]]
            elif kind == "FILTER":
                steps += ["FILTER", rng.choice(CONDITIONS)]
            else:
                steps += self.sorting(names) if kind == "SORTBY" else self.limit(1)
        if rng.random() < 0.45:
            steps += rng.choice(
                [["GROUPBY", 0], *[self.counted("GROUPBY", names, 2, lambda n: [f"@{n}"])] * 4]
            )
            for alias in "abc":
                steps += ["REDUCE", *rng.choice(REDUCERS).split(), "AS", alias]
            steps += self.maybe(0.2, "FILTER", "@a!=@b") + self.maybe(0.2, "APPLY", "@c", "AS", "e")
            steps += self.maybe(0.4, *self.sorting(list("abc"))) + self.limit(0.2)
            steps += self.maybe(0.15, "GROUPBY", 1, "@a", "REDUCE", "COUNT", 0)
        return steps

    def cursor(self):
        return self.maybe(0.2, "WITHCURSOR", "COUNT", self.rng.choice([1, 10, 40, 100]))

    def aggregation(self):
        text, options, has_distance = self.matching()
        scores = self.maybe(0.4, "ADDSCORES")
        steps = self.steps(["d"] * has_distance + ["__score"] * len(scores))
        return ["FT.AGGREGATE", self.index(), text, *options, *scores, *steps, *self.cursor()]

    def hybrid(self):
        rng, maybe = self.rng, self.maybe
        window = ["WINDOW", rng.choice([3, 20, 140])]
        nearness = [[], ["KNN", 2, "K", rng.choice([1, 8, 50])], ["RANGE", 2, "RADIUS", 0.5]]
        methods = [["RRF", 4, "CONSTANT", 10, *window], ["LINEAR", 6, "ALPHA", 0.4, "BETA", 0.6, *window]]
        return [
            *("FT.HYBRID", self.index(), "SEARCH", self.condition(2)),
            *maybe(0.5, "SCORER", rng.choice(SCORERS)),
            *("YIELD_SCORE_AS", "text", "VSIM", f"@{rng.choice(METRICS)}", "$q", *rng.choice(nearness)),
            *maybe(0.3, "FILTER", self.condition(2)),
            *maybe(0.5, "YIELD_SCORE_AS", "near"),
            *maybe(0.7, "COMBINE", *rng.choice(methods)),
            *("PARAMS", 2, "q", self.blob(), *maybe(0.7, *self.steps(["text", "__score"])), *self.cursor()),
        ]

    def inspection(self):
        rng, index = self.rng, self.index()
        misspelt = f"rad {rng.choice(WORDS)}x rare{rng.randrange(60)} @u:cut"
        dictionary = self.maybe(0.5, "TERMS", rng.choice(["INCLUDE", "EXCLUDE"]), "words")
        return rng.choice(
            [
                ["FT.INFO", index],
                ["FT.TAGVALS", index, rng.choice("gk")],
                ["FT.SPELLCHECK", index, misspelt, "DISTANCE", rng.randint(1, 2), *dictionary],
                ["FT.MGET", index, *(self.key() for _ in range(8))],
                ["FT.GET", index, self.key()],
                ["FT.PROFILE", index, "SEARCH", "QUERY", self.condition(1), "WITHSCORES"],
            ]
        )

    def series(self):
        rng, maybe = self.rng, self.maybe
        filters = rng.choice(["kind=a", "kind=(a,b)", "kind=(a,b) site!=x", "kind=b site=", "kind=c"]).split()
        labels = rng.choice([[], ["WITHLABELS"], ["SELECTED_LABELS", "site", "none"]])
        reducer = rng.choice(["sum", "avg", "min", "max", "count", "range", "std.p", "var.s"])
        ranges = [
            *(rng.choice(["TS.MRANGE", "TS.MREVRANGE"]), rng.choice(["-", 4]), "+"),
            *maybe(0.2, "FILTER_BY_VALUE", 1, 4),
            *maybe(0.3, "COUNT", 2),
            *maybe(0.4, "AGGREGATION", rng.choice([reducer, "first", "twa"]), 3, *maybe(0.3, "EMPTY")),
            *(*labels, "FILTER", *filters, *maybe(0.5, "GROUPBY", "site", "REDUCE", reducer)),
        ]
        names = [
            "TS.QUERYLABELS",
            *rng.choice([["LABELS"], ["VALUES", "site"]]),
            *maybe(0.7, "FILTER", *filters),
        ]
        return rng.choice(
            [ranges, ranges, ["TS.MGET", *labels, "FILTER", *filters], ["TS.QUERYINDEX", *filters], names]
        )
