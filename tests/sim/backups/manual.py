"""The jobs, their schedule and their settings, as the manual prints them."""

import re
import shlex
from pathlib import Path
from typing import NamedTuple

DOCS = Path(__file__).resolve().parents[3] / "docs"
CRON_LINE = re.compile(
    r'(\d+) (\d+) \* \* ([*\d]) \. ~/backup\.env && out=\$\(gossamer (.*) 2>&1\) \|\| echo "(.*)\$out"'
)


class CronJob(NamedTuple):
    """It mails its `subject` and its output if it fails, and otherwise nothing."""

    second: int  # of the day
    weekday: int | None  # 0 is Sunday
    command: str
    subject: str


class Service(NamedTuple):
    command: str
    restart_s: int


def block(page, language):
    return re.search(rf"```{language}\n(.*?)```", (DOCS / page).read_text("utf-8"), re.DOTALL)[1]


def crontab(has_archiver):
    """The nightly backup, the check of its age, and the weekly verification."""
    jobs = []
    for line in block("guides/backups.md", "crontab").splitlines()[1:]:
        minute, hour, weekday, command, subject = CRON_LINE.fullmatch(line).groups()
        second = int(hour) * 3600 + int(minute) * 60
        jobs.append(CronJob(second, None if weekday == "*" else int(weekday), command, subject))
    if has_archiver:
        option = re.search(
            r"`(.*)` to the `backup list` job", (DOCS / "reference/backups.md").read_text("utf-8")
        )[1]
        jobs[1] = jobs[1]._replace(command=f"{jobs[1].command} {option}")
    return jobs


def environment():
    words = shlex.split(block("guides/backups.md", "text"))
    return dict(word.split("=", 1) for word in words if word != "export")


def archiver():
    unit = dict(re.findall(r"(?m)^(\w+)=(.*)", block("reference/backups.md", "ini")))
    assert unit["Restart"] == "always"
    return Service(unit["ExecStart"].partition("gossamer ")[2], int(unit["RestartSec"]))


def policy_of(command):
    return {
        period: int(count) for period, count in re.findall(r"(\w+)=(\d+)", command.partition("--keep")[2])
    }


def words_of(command, variables, home):
    """Every key file of the manual is the machine's `backup.key`."""
    words = shlex.split(re.sub(r"\$\{(\w+):\?\}", lambda found: variables[found[1]], command))
    return [str(home / "backup.key") if word.endswith("/backup.key") else word for word in words]
