"""RQ's producer. The worker is `rq worker`."""

import tickets
from redis import Redis
from rq import Queue

queue = Queue(connection=Redis())
tickets.produce(lambda ticket: queue.enqueue(tickets.work, ticket))
