"""Finds a tool that lives without making progress, although nothing is in its way."""

import re

STALL_FAILURE_TIMES = (
    25  # longer than a Sentinel's delay after a failed attempt, and shorter than the tools' timeouts
)


def announced_watch_s(run):
    """`cluster forget` watches for as long as a ban lasts. That is its work, and no failure timeout shortens it."""
    found = re.search(r"may bring the node back: watching for (\d+) s", run.text)
    return int(found[1]) if found else 0


class ProgressWatch:
    """Progress is a request that changes a server, and that the run has not sent before. So a retry is none.

    The time during which a fault lasts or a server is down does not count.
    """

    def __init__(self, injector):
        self.injector, self.world = injector, injector.world
        self.limit_s = STALL_FAILURE_TIMES * self.world.failure_s
        self.sent = set()
        self.advanced_s = {}  # by run
        self.next_check_s = 0.0
        self.world.after_request.append(self.after_request)
        self.world.after_iteration.append(self.check)

    def after_request(self, sock, data):
        if sock.change and (request := (sock.process, sock.server, hash(data))) not in self.sent:
            self.sent.add(request)
            self.advanced_s[sock.process] = self.world.now()

    def check(self, *_):
        now_s, injector = self.world.now(), self.injector
        if now_s < self.next_check_s:
            return
        self.next_check_s = now_s + 1
        is_hindered = now_s < injector.over_at_s or injector.down or injector.scenario.destroyed()
        for run in self.world.runs:
            if run.has_ended:
                continue
            if is_hindered or run not in self.advanced_s:
                self.advanced_s[run] = now_s
            elif now_s - self.advanced_s[run] > self.limit_s + announced_watch_s(run):
                self.world.violate("no progress", f"{' '.join(run.words[:2])} for {self.limit_s} s")
                run.kill()
