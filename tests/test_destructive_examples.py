"""No block of any document destroys data if it is pasted by mistake.

A command that can destroy data names its target as `${NAME:?}`, so the shell refuses it until the reader has set
that variable. The page itself may set it only after `&&`, that is, if a server of its own has started, or from a
command's output, such as that of `mktemp`.
"""

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[1]
DOCUMENTS = sorted([*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md"), *ROOT.glob("deploy/**/*.md")])
BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
# A block of another kind, such as Python or a tool's output, counts only with its lines that look like commands.
SHELLS = ("bash", "sh", "shell", "console", "crontab")
COMMAND = re.compile(r"^ *(gossamer|(redis|valkey)-cli|rm|helm|kubectl|docker|podman) ")
DESTROYS = re.compile(
    r"""\b(flushall|flushdb|nosave|swapdb|(cluster|sentinel)\ reset)\b
    | cli\b.*\s(del|unlink|(replicaof|slaveof)(?!\ no\ one))\s
    | --(replace|exact|fix|force|keep(?!-settings)|allow-shrink|allow-eviction|truncate-to-timestamp)\b
    | \b(keys\ (delete|expire)|quorum\ force|cluster\ move|cluster\ import(?!.*--copy))\b
    | (^|[\s(])(rm|rmdir|truncate|dd|shred|sed\ -i\S*)\s
    | \bmv\ .*(dump\.rdb|appendonlydir|\bdata\b) | \bcp\ .*\s\S*(dump\.rdb|appendonlydir)\W*$
    | \b(helm\ uninstall|kubectl\ delete|down\ (-v|--volumes))\b""",
    re.IGNORECASE | re.VERBOSE,
)
# Without a question, a tool may act only on the servers or directories that the page has made for practice.
ASKS_NOTHING = re.compile(r"--(cluster-)?yes\b")
PRACTICE = re.compile(r"127\.0\.0\.1:(?!2?6379\b)\d+|\bmember-\d+")
OVERWRITES_SECRET = re.compile(r"(?<!>)> *\S*\.(key|env|password)\b")
PRESET = re.compile(r"(?:^ *|; *|export |for )(\w+)(?:=[^$]| in )", re.MULTILINE)
GUARD = re.compile(r"\$\{(\w+):\?\}")


def commands_of(text):
    for kind, block in BLOCK.findall(text):
        for line in block.replace("\\\n", " ").splitlines():
            if kind in SHELLS or COMMAND.match(line):
                yield re.sub(r"(^|\s)#.*", "", line)


def unsafe_commands(text):
    lines = list(commands_of(text))
    preset = set(PRESET.findall("\n".join(lines)))
    found = [
        line for line in lines if OVERWRITES_SECRET.search(line) and not re.search("test -e |set -C;", line)
    ]
    for command in (part.strip() for line in lines for part in re.split(r";|&&|\|\|", line)):
        is_risky = DESTROYS.search(command) or (ASKS_NOTHING.search(command) and not PRACTICE.search(command))
        if is_risky and "--dry-run" not in command and not set(GUARD.findall(command)) - preset:
            found.append(command)
    return found


def test_no_block_of_any_document_can_destroy_data_by_mistake():
    found = {str(path.relative_to(ROOT)): unsafe_commands(path.read_text("utf-8")) for path in DOCUMENTS}
    assert {path: commands for path, commands in found.items() if commands} == {}


@pytest.mark.parametrize("kind", ["bash", "sh", ""])
def test_a_block_that_destroys_data_is_detected(kind):
    for block in (
        "gossamer cli FLUSHALL",
        "gossamer cli -p 6380 del order:1",
        "gossamer restore backups 127.0.0.1:6380 \\\n    --exact",
        'gossamer restore backups "$SERVER" --replace',
        "gossamer config set 127.0.0.1:6379 maxmemory 1mb --yes",
        "gossamer check-aof --fix data/appendonlydir",
        'gossamer cli -u "${SERVER:?}" PING; rm -r data',
        "gossamer acl backup > backup.password",
    ):
        assert unsafe_commands(f"```{kind}\n{block}\n```\n"), block


def test_a_variable_guards_a_command_only_if_the_reader_must_set_it():
    flush = '```bash\ngossamer cli -u "${SERVER:?}" FLUSHALL\n```\n'
    assert not unsafe_commands(flush)
    assert not unsafe_commands(
        "```bash\ngossamer serve --daemonize yes && SERVER=redis://:6379\n```\n" + flush
    )
    assert unsafe_commands("```sh\nSERVER=redis://:6379\n```\n" + flush)
    assert unsafe_commands('```sh\nfor port in 1 2; do rm -r "member-${port:?}"; done\n```\n')


def test_the_recovery_from_a_flush_begins_by_stopping_rewrites_and_saves():
    section = (ROOT / "docs/recovery.md").read_text("utf-8").split("\n## Keys were flushed or deleted\n")[1]
    assert "auto-aof-rewrite-percentage 0 save ''" in next(commands_of(section))
