"""`make campaign NAME=maintenance ARGS=queues` blames a worker only for a job that the log shows it to have popped."""

from pathlib import Path

import gossamer
from campaigns.queues.pops import QUEUES, dropped_by_workers, popped_since


def test_only_recent_pops_count_also_of_jobs_in_the_base_of_the_aof():
    celery, rq = QUEUES["celery"], QUEUES["rq"]
    with gossamer.Server(aof_timestamp_enabled=True, appendfsync="always") as server:
        for number in range(4):
            server.execute("LPUSH", celery, f"message with ticket-{number}-")
            server.execute("HSET", f"rq:job:{number}", "description", f"work('ticket-{number}-')")
            server.execute("RPUSH", rq, number)
        server.execute("CONFIG", "SET", "appendonly", "yes")
        for _ in range(2):
            server.clock.shift(10)
            since_s = server.clock.time()
            server.execute("BRPOP", celery, 1)
            server.execute("BLMOVE", rq, "intermediate", "LEFT", "RIGHT", 1)
        server.execute("DEL", celery)
        for queue in (celery, rq):
            assert popped_since(Path(server.directory, "appendonlydir"), queue, since_s) == {b"ticket-1-"}


def test_a_kill_explains_one_popped_job_for_each_worker():
    assert dropped_by_workers({b"a", b"b"}, [{b"a", b"c"}]) == {b"a"}
    assert len(dropped_by_workers({b"a", b"b", b"c"}, [{b"a", b"b", b"c"}])) == 2
