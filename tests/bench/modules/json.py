"""JSON: orders of 1 KB and of 100 KB, sent with the white space that clients' serializers write."""

import json
import random

WORDS = ["amber", "cedar", "delta", "harbor", "lantern", "meadow", "orbit", "quartz", "river", "willow"]


def order(rng, items):
    def words(count):
        return " ".join(rng.choices(WORDS, k=count)) + f" {rng.randrange(10**6)}"

    return json.dumps({
        "id": rng.randrange(10**9),
        "customer": {"name": words(2), "address": {"street": words(2), "city": words(1)}, "vip": False},
        "note": words(25),
        "items": [
            {"sku": f"S{rng.randrange(10**6)}", "title": words(4), "price": rng.randrange(10**4) / 100,
             "count": rng.randrange(9), "gift": False}
            for _ in range(items)
        ],
        "tags": rng.sample(WORDS, 3),
        "views": 0,
    })  # fmt: skip


def measure(pair, label, count, items, calls, scans):
    rng = random.Random(1)
    pool = [order(rng, items) for _ in range(max(count // 20, 1))]
    pair.load([("JSON.SET", "warm", "$", "1"), ("JSON.NUMINCRBY", "warm", "$", 1), ("JSON.GET", "warm")])
    pair.mark_memory()
    # Redis shares equal strings between documents, so each document gets its own.
    documents = (pool[n % len(pool)].replace('", "price', f'{n // len(pool)}", "price') for n in range(count))
    pair.measure(
        f"{label}: SET $", (("JSON.SET", f"d:{n}", "$", text) for n, text in enumerate(documents)), 1
    )
    pair.memory(f"{label}: memory", 2)

    def row(times, target, name, path, *rest):
        commands = (
            (f"JSON.{name}", f"d:{rng.randrange(count)}", path.replace("N", str(rng.randrange(items))), *rest)
            for _ in range(times)
        )
        ours, theirs = pair.measure(f"{label}: {name} {path}", commands, target)
        assert ours == theirs

    row(scans, 1, "GET", "$")
    if items > 100:
        pair.measure(f"{label}: first path", (("JSON.GET", f"d:{n}", "$.id") for n in range(count)))
        pair.memory(f"{label}: memory after paths", 2)
    row(calls, 0.5, "GET", "$.customer.address.city")
    row(calls, 0.5, "GET", "$.items[N].price")
    row(calls, 0.5, "SET", "$.items[N].title", '"another title"')
    row(calls, 0.5, "NUMINCRBY", "$.views", 1)
    row(calls, 0.5, "ARRAPPEND", "$.tags", '"new"')
    row(calls, 0.5, "MERGE", "$.customer", '{"vip": true}')
    row(scans, 0.5, "GET", "$.items[?(@.price<5)].sku")
    row(scans, 0.5, "GET", "$..price")


def run(bench):
    for count in bench.sizes:
        with bench.servers() as pair:
            measure(pair, f"{count:,} of 1 KB", count, 7, 10_000, 10_000)
    with bench.servers() as pair:
        measure(pair, "300 of 100 KB", 300, 1000, 10_000, 300)
        rng = random.Random(2)
        text = json.dumps({"text": "a passage", "embedding": [rng.gauss(0, 0.05) for _ in range(384)]})
        pair.measure("384 doubles: SET $", (("JSON.SET", f"e:{n}", "$", text) for n in range(2000)), 1)
        pair.measure("384 doubles: GET $", (("JSON.GET", f"e:{n}", "$") for n in range(2000)), 1)
