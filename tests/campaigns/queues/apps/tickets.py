"""The job and the producer's loop of the Python applications. Both record tickets in the working directory."""

import itertools
import time
from pathlib import Path

BACKLOG_MAX = 10  # RQ forks for each job, and cannot keep up on a busy machine


def record(name, line):
    with open(name, "a") as file:
        file.write(f"{line}\n")


def work(ticket):
    time.sleep(0.02)
    record("done", ticket)


def last_number(name):
    tickets = Path(name).read_text().split() if Path(name).exists() else []
    return max((int(ticket.split("-")[1]) for ticket in tickets), default=0)


def produce(enqueue):
    for number in itertools.count():
        while last_number("acknowledged") - last_number("done") > BACKLOG_MAX:
            time.sleep(0.1)
        ticket = f"ticket-{number}-"
        try:
            enqueue(ticket)
        except Exception as error:
            record("failed", f"{ticket} {error!r}")
        else:
            record("acknowledged", ticket)
        time.sleep(0.1)
