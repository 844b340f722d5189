"""Checks for what a campaign needs. Call them before its work, because they end the program as not run."""

import shutil
from importlib.util import find_spec

from campaigns.not_run import not_run
from support.servers import ServerAbsent, program_of

HOW_TO_INSTALL = "`.ci/run peers` installs it"


def absent_servers(*kinds: str) -> list[str]:
    absent = []
    for kind in dict.fromkeys(kinds):
        try:
            program_of(kind)
        except ServerAbsent:
            absent.append(kind)
    return absent


def require_servers(*kinds: str) -> None:
    if absent := absent_servers(*kinds):
        not_run(f"{absent[0]} is not installed; {HOW_TO_INSTALL}")


def require_programs(*names: str) -> None:
    if absent := [name for name in names if shutil.which(name) is None]:
        not_run(f"not on PATH: {', '.join(absent)}")


def require_moto() -> None:
    if not (find_spec("moto") and find_spec("flask")):
        not_run("moto[server] is not installed; `make peers` installs it")
