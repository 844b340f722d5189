"""Indexing and queries: hashes with 60 words of a Zipf distribution over 30,000, a tag, a number and a place."""

import itertools
import random
import statistics

SCHEMA = "title TEXT body TEXT category TAG price NUMERIC SORTABLE place GEO"


def vocabulary(rng):
    syllables = [first + second for first in "bcdfghklmnprstvz" for second in "aeiou"]
    endings = ["", "", "n", "t", "s", "ing"]
    words = (
        "".join(rng.choices(syllables, k=rng.randint(2, 4))) + rng.choice(endings) for _ in range(40_000)
    )
    return list(dict.fromkeys(words))[:30_000]


def documents(rng, words, numbers):
    weights = list(itertools.accumulate(1 / rank for rank in range(10, len(words) + 10)))
    text = rng.choices(words, cum_weights=weights, k=1_000_000)
    for number in numbers:
        title, *body = (" ".join(text[at : at + 6]) for at in rng.sample(range(len(text) - 6), 10))
        fields = {
            "title": title,
            "body": " ".join(body),
            "category": f"c{rng.randrange(50)}",
            "price": rng.randrange(100_000),
            "place": f"{rng.uniform(0, 20):.5f},{rng.uniform(40, 55):.5f}",
        }
        yield ["HSET", f"doc:{number}", *itertools.chain(*fields.items())]


def queries(rng, words):
    def word(low, high):
        return words[rng.randrange(low, high)]

    def prices(width):
        low = rng.randrange(100_000 - width)
        return f"@price:[{low} {low + width}]"

    def tag():
        return f"@category:{{c{rng.randrange(50)}}}"

    return {
        "rare word": lambda: [word(20_000, 30_000)],
        "rare word, NOCONTENT": lambda: [word(20_000, 30_000), "NOCONTENT"],
        "common word": lambda: [word(0, 100)],
        "AND of 2": lambda: [f"{word(0, 100)} {word(100, 1000)}"],
        "OR of 5": lambda: ["|".join(word(100, 2000) for _ in range(5))],
        "OR of 5, BM25STD": lambda: ["|".join(word(100, 2000) for _ in range(5)), "SCORER", "BM25STD"],
        "phrase": lambda: [f'"{word(0, 50)} {word(50, 100)}"'],
        "prefix": lambda: [word(0, 30_000)[:3] + "*"],
        "fuzzy": lambda: [f"%{word(1000, 30_000)}%"],
        "tag": lambda: [tag()],
        "narrow range": lambda: [prices(100)],
        "tag, range, SORTBY": lambda: [f"{tag()} {prices(30_000)}", "SORTBY", "price"],
        "word without a tag": lambda: [f"{word(100, 1000)} -{tag()}"],
        "circle of 30 km": lambda: [f"@place:[{rng.uniform(1, 19):.3f} {rng.uniform(41, 54):.3f} 30 km]"],
    }


def run(bench):
    rng = random.Random(1)
    words = vocabulary(rng)
    for size in bench.sizes:
        with bench.servers() as pair:
            pair.load([["FT.CREATE", "docs", "SCHEMA", *SCHEMA.split()], ["FT.SEARCH", "docs", "word"]])
            pair.load([["FT.CONFIG", "SET", "MAXEXPANSIONS", 100_000]])
            pair.mark_memory()
            pair.measure(f"{size:,}: HSET with indexing", documents(rng, words, range(size)), target=1.5)
            pair.memory(f"{size:,}: hashes and index")
            ratios = []
            for name, query in queries(rng, words).items():
                row = f"{size:,}: {name}"
                ours, theirs = pair.measure(
                    row, [["FT.SEARCH", "docs", *query(), "DIALECT", 2] for _ in range(200)]
                )
                differing = sum(a.items()[0] != b.items()[0] for a, b in zip(ours, theirs, strict=True))
                # The stemmers differ in a few words, and in Redis a fuzzy term also matches stems.
                assert differing <= (30 if name == "fuzzy" else 4), f"{row}: {differing} counts differ"
                ratios.append(bench.ratios[row])
            print(
                f"| {size:,}: queries, geometric mean | | | {statistics.geometric_mean(ratios):.2f}x | 1x |"
            )
            pair.measure(f"{size:,}: HSET that replaces", documents(rng, words, range(0, size, 10)))
