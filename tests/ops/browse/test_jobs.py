"""How a job reports its failure."""

from gossamer.ops.browse.jobs import Job


def test_a_lack_of_memory_is_explained():
    class Greedy(Job):
        def work(self):
            raise MemoryError

    job = Greedy()
    job.run()
    assert job.status()["state"] == "failed" and "ran out of memory" in job.status()["error"]
