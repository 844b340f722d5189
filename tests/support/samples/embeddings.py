"""Synthetic embeddings for vector sets, and the recall of a server's searches."""

import numpy as np


def embeddings(count, dimensions, seed=1):
    """FP32 blobs in 50 overlapping clusters, near a subspace of 24 dimensions."""
    rng = np.random.default_rng(seed)
    latent = rng.normal(size=(50, 24))[rng.integers(50, size=count)] + rng.normal(size=(count, 24))
    vectors = latent @ rng.normal(size=(24, dimensions)) + rng.normal(size=(count, dimensions))
    return [vector.tobytes() for vector in vectors.astype("<f4")]


def recall(client, key, queries, *options):
    """The share of the ten nearest elements that VSIM finds."""
    found = 0
    for query in queries:
        argv = ["VSIM", key, "FP32", query, *options]
        found += len(set(client.call(*argv).plain()) & set(client.call(*argv, "TRUTH").plain()))
    return found / (10 * len(queries))
