"""Vector search: cosine distance, top 10. Like embeddings, the vectors lie near a subspace (16 dimensions)."""

import numpy as np

from bench.machine import cpu_ns
from support.servers import wait_until

WIDTHS = (10, 14, 20, 30, 45, 70, 100, 150)


def embeddings(count, dimensions):
    random = np.random.default_rng(1)
    vectors = random.standard_normal((count, 16), "f4") @ random.standard_normal((16, dimensions), "f4")
    vectors += random.standard_normal(vectors.shape, "f4")
    vectors /= np.sqrt(np.vecdot(vectors, vectors))[:, None]
    return vectors


def create(pair, algorithm, dimensions, *tuning):
    options = ["TYPE", "FLOAT32", "DIM", dimensions, "DISTANCE_METRIC", "COSINE", *tuning]
    pair.load([["FT.CREATE", "i", "SCHEMA", "t", "TAG", "v", "VECTOR", algorithm, len(options), *options]])
    pair.mark_memory()


def writes(vectors):
    return (["HSET", n, "t", f"a{n % 10},b{n % 100}", "v", each.tobytes()] for n, each in enumerate(vectors))


def searches(query, vectors):
    options = ["SORTBY", "d", "RETURN", 1, "d", "DIALECT", 2, "TIMEOUT", 0]
    return [["FT.SEARCH", "i", query, "PARAMS", 2, "q", each.tobytes(), *options] for each in vectors]


def found(replies):
    return [set(map(int, reply.plain()[1::2])) for reply in replies]


def recall(results, truths):
    return sum(len(one & other) for one, other in zip(results, truths, strict=True)) / sum(map(len, truths))


def cpu_us(pair):
    return np.array([cpu_ns(pair.ours.pid), cpu_ns(pair.peer.pid)]) / 1000


def exact(pair, size):
    queries, vectors = np.split(embeddings(size + 600, 384), [600])
    create(pair, "FLAT", 384)
    pair.measure(f"{size:,}: FLAT, 384 dimensions, add", writes(vectors))
    pair.memory(f"{size:,}: FLAT memory")
    for row, query, count in (
        ("exact KNN", "*=>[KNN 10 @v $q AS d]", 80),
        ("exact KNN, filter 10 %", "@t:{a1}=>[KNN 10 @v $q AS d]", 200),
        ("exact KNN, filter 1 %", "@t:{b1}=>[KNN 10 @v $q AS d]", 600),
        ("exact range", "@v:[VECTOR_RANGE 0.25 $q]=>{$YIELD_DISTANCE_AS: d}", 40),
    ):
        ours, theirs = pair.measure(f"{size:,}: {row}", searches(query, queries[:count]), 0.9)
        assert recall(found(ours), found(theirs)) > 0.99


def approximate(pair, size):
    queries, vectors = np.split(embeddings(size + 400, 128), [400])
    create(pair, "HNSW", 128, "EF_CONSTRUCTION", 64)
    before = cpu_us(pair)
    pair.load(writes(vectors))
    with pair.ours.client() as client:
        wait_until(lambda: client.info("everything")["search_vectors_backlog"] == "0", 24 * 3600, pause_s=0.2)
    pair.bench.report(f"{size:,}: HNSW, 128 dimensions, add", *(cpu_us(pair) - before) / size, "us", 0.7)
    pair.memory(f"{size:,}: HNSW memory")
    truths = [set(row.argpartition(-10)[-10:].tolist()) for row in queries @ vectors.T]
    pair.load(searches("*=>[KNN 10 @v $q AS d]", queries))  # warm-up
    costs, recalls = [], []
    for width in WIDTHS:
        before = cpu_us(pair)
        replies = pair.load(searches(f"*=>[KNN 10 @v $q EF_RUNTIME {width} AS d]", queries))
        costs.append((cpu_us(pair) - before) / len(queries))
        recalls.append([recall(found(each), truths) for each in replies])
    costs, recalls = np.array(costs).T, np.array(recalls).T
    for level in (recalls[:, 0].max(), 0.95, 0.99):  # each server's cost is interpolated between its widths
        if recalls[:, 0].max() <= level <= recalls[:, -1].min():
            ours, theirs = (np.interp(level, recalls[side], costs[side]) for side in (0, 1))
            pair.bench.report(f"{size:,}: HNSW KNN at recall {level:.2f}", ours, theirs, "us", 0.7)
    pair.measure(f"{size:,}: HNSW KNN, filter 10 %", searches("@t:{a1}=>[KNN 10 @v $q AS d]", queries))


def run(bench):
    for size in bench.sizes:
        for part in (exact, approximate):
            with bench.servers() as pair:
                part(pair, size)
