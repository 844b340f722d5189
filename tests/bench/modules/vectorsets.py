"""Vector sets beside Redis 8.8: 384 dimensions, with the default quantization, M and EF.

VSIM gets NOTHREAD, since the CPU time of threads that have ended is not counted.
"""

from support.samples.embeddings import embeddings, recall


def run(bench):
    count = bench.sizes[0] // 2
    vectors = embeddings(count + 500, 384)
    queries = vectors[count:]
    with bench.servers("redis-server-8.8") as pair:
        pair.load(("VADD", "warm", "FP32", vectors[n], n) for n in range(50))
        pair.mark_memory()
        additions = (("VADD", "v", "FP32", vectors[n], n, "SETATTR", f'{{"n":{n}}}') for n in range(count))
        pair.measure(f"VADD, {count:,} elements", additions)
        pair.memory("memory")

        def search(row, *options):
            with pair.ours.client() as ours, pair.peer.client() as theirs:
                recalls = " and ".join(
                    f"{recall(each, 'v', queries[:50], *options):.3f}" for each in (ours, theirs)
                )
            pair.measure(
                f"{row} (recall {recalls})",
                (("VSIM", "v", "FP32", each, "NOTHREAD", *options) for each in queries),
            )

        search("VSIM")
        search("VSIM EF 10", "EF", 10)
        search("VSIM FILTER, 10 % match", "FILTER", ".n % 10 == 0")
        pair.measure(
            "VSIM TRUTH", (("VSIM", "v", "FP32", each, "NOTHREAD", "TRUTH") for each in queries[:100])
        )
        pair.measure("VREM of half", (("VREM", "v", n) for n in range(count // 2)))
        search("VSIM after VREM")
