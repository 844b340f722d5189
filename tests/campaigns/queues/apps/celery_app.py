"""Celery's application; as a program, its producer."""

import tickets
from celery import Celery

app = Celery("tickets", broker="redis://localhost")
work = app.task(tickets.work, name="work")

if __name__ == "__main__":
    tickets.produce(work.delay)
