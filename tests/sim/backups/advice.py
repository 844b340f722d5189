"""The operator, who reads only cron's mail. Each message leads to what it says, or to what the manual says of it."""

import math
import re

from sim.backups.application import live_at
from sim.backups.rules import PRECISION_S

ROUNDS = 4


class Operator:
    def __init__(self, site, rules):
        self.site, self.rules, self.world = site, rules, site.world
        self.repeated = set()  # the jobs that it runs by hand
        self.repairs = {
            r"AccessDenied": self.grant_permissions,
            r"SlowDown|the connection was lost": self.await_store,
            r"Connection refused|Name or service not known|cannot be resolved": self.find_servers,
            r"has another key|wrong key|this key cannot": self.put_key_back,
            r"stale|may have newer data": self.find_servers,
        }
        self.advice = self.repairs | {
            r"a clock was wrong": self.set_clock,
            r"the last full one is": self.handle_loss,
            r"out of the store: (.*)": self.move_backups,
            r"the newest (?:backup|archive).* is (absent|.* old)|no backup\n": self.inspect_machine,
            r"cannot be read back|The backup is damaged": self.back_up,
            r"Restart `backup follow`": self.restart_archiver,
        }

    def read_mail(self):
        """Follow the advice, and run the jobs by hand until they are quiet."""
        site, self.repeated = self.site, {self.site.list_job}
        for _ in range(ROUNDS):
            mails = {mail.job: mail.text for mail in site.inbox}  # the last of each job
            self.repeated |= mails.keys()
            self.follow(self.advice, mails.values())
            site.inbox.clear()
            self.rules.disturb()
            for job in site.jobs:
                if job in self.repeated:
                    site.run_job(job)
            if not site.inbox:
                return
        self.world.violate("advice", f"the jobs do not become quiet: {site.inbox[-1].text[-400:]}")

    def follow(self, advice, texts):
        for pattern, action in advice.items():
            if found := [each for text in texts for each in re.findall(pattern, text)]:
                self.world.note(f"== the operator: {action.__name__}")
                action(found)

    def grant_permissions(self, _):
        self.site.repair("permission")

    def await_store(self, _):
        self.site.repair("outage")
        self.site.skip(60)

    def find_servers(self, _):
        self.site.repair("servers", "replica link", "address")

    def put_key_back(self, _):
        self.site.repair("key")

    def set_clock(self, _):
        self.site.repair("clock")

    def move_backups(self, lines):
        self.site.repair("lifecycle")
        self.back_up()
        bucket = self.site.bucket
        for location in " ".join(lines).split():
            for path in bucket.files_of(location.rpartition("/")[2]):
                bucket.remove(path)
        for _ in range(2):  # the archiver notices if its own backup is gone
            self.site.skip(15)

    def inspect_machine(self, _):
        """The backups have stopped. If the archiver makes them, its log says why."""
        site = self.site
        site.repair("machine", "clock")
        self.repeated.add(site.backup_job)
        if site.service:
            self.follow(self.repairs, [site.archiver.text[-1000:]])
            site.restart_service()

    def restart_archiver(self, _):
        self.site.restart_service()

    def back_up(self, _=None, options=""):
        self.site.repair("machine")
        return self.site.run(f"{self.site.backup_job.command} {options}")

    def handle_loss(self, _):
        self.site.repair("flush")

    def accept_flush(self):
        self.site.repair(*self.site.troubles)
        self.site.skip(60)
        self.rules.pins.clear()
        self.site.application.is_paused = False
        self.back_up(options="--allow-shrink")
        self.site.application.fill()

    def undo_flush(self, first_s, last_s):
        """The recipe in Recovery. The keys that the application has not written again must return."""
        site, application = self.site, self.site.application
        site.repair(*site.troubles)
        site.skip(60)
        self.back_up()
        notes = re.findall(r"that, run: gossamer (.*)", site.run(site.list_job.command).text)
        if not notes:
            return self.world.violate("advice", "`backup list` does not say how to undo the flush")
        for record, first_ms, last_ms in self.rules.list_windows():
            if record.begun_s <= last_s <= record.latest_s and first_ms <= last_s * 1000 <= last_ms:
                first_s = max(first_s, last_s - PRECISION_S)  # an archive has the last moment
        present = application.read()
        with application.changed_by_others():
            run = site.run(notes[-1])
        now_s = self.world.unix_time()
        data = live_at(application.data, now_s)

        def lacking(version):
            lasting = {name: entry for name, entry in version.items() if entry[1] == math.inf}
            return {name for name in lasting.keys() - present.keys() if data.get(name) != lasting[name]}

        versions = application.versions_between(first_s, last_s)
        if None not in versions and set.intersection(*map(lacking, versions)):
            self.world.violate("advice", f"the keys are not back after the flush: {run.text[-300:]}")
        application.is_paused = False
        return self.back_up()
