"""An event in the middle of a restore."""

from gossamer.ops.data.writer import KeyWriter
from support.tools.data_path import fails

REDIS = "redis-server-7.4"


def after_first_batch(monkeypatch, event):
    submit, events = KeyWriter.submit, [event]

    def submit_then_event(writer, entries):
        submit(writer, entries)
        if events:
            events.pop()()

    monkeypatch.setattr(KeyWriter, "submit", submit_then_event)


def interrupted(monkeypatch, *words):
    def interrupt():
        raise KeyboardInterrupt

    after_first_batch(monkeypatch, interrupt)
    return fails(*words, status=130)
