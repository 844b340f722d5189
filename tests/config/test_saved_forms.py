"""Configuration and ACL files as people save them: they load, or the message names the cause."""

import re

import pytest

from config.memory_files import Files
from gossamer.config.file import FileError, rewritten, start
from gossamer.engine.access.managing import load_file
from support.in_process.engines import new_engine
from support.servers import start_gossamer

FORMS = {
    "byte order mark": lambda text: text.encode("utf-8-sig"),
    "UTF-16": lambda text: text.replace("\n", "\r\n").encode("utf-16"),
    "CR": lambda text: text.replace("\n", "\r").encode(),
    "CR and a last LF": lambda text: text.replace("\n", "\r").encode() + b"\n",
    "CRLF": lambda text: text.replace("\n", "\r\n").encode(),
    "tabs": lambda text: text.replace(" ", "\t").encode(),
}


def started(content, included=b""):
    return start([b"f.conf"], Files({b"/work/f.conf": content, b"inc.conf": included}))


def users_of(content):
    engine = new_engine()
    engine.config.backend = Files({b"users.acl": content})
    return engine.acl, load_file(engine, b"users.acl")


@pytest.mark.parametrize("form", FORMS)
def test_a_configuration_file_loads_and_survives_a_rewrite(form):
    content = FORMS[form]("# production\nrequirepass pässword\ninclude inc.conf\n")
    config = started(content, FORMS[form]("hz 20\ntimeout 5\n"))
    for each in (config, started(rewritten(config, content))):
        assert (each.settings.requirepass.decode(), each.settings.hz, each.settings.timeout) == (
            "pässword",
            20,
            5,
        )


@pytest.mark.parametrize("form", FORMS)
def test_an_acl_file_loads(form):
    acl, errors = users_of(FORMS[form]("# users\nUSER app on >pässword ~* +get\nuser default off\n"))
    assert errors == b""
    assert acl.login(b"app", "pässword".encode()) and not acl.default.enabled


@pytest.mark.parametrize(
    ("line", "hint"),
    [
        ("salveof 127.0.0.1 1 # comment", "did you mean 'slaveof'"),
        ("maxmemory_policy allkeys-lru", "did you mean 'maxmemory-policy'"),
        ("timeout 5 # it's enough", "comment cannot follow"),
        ("bind 127.0.0.1 # local", "comment cannot follow"),
        ("timeout = 5", "with a space"),
        ("timeout\u00a05", "non-breaking"),
        ("save “”", "typographic"),
        ("maxmemory 1.5 GB", "512mb"),
        ("repl-diskless-load flushdb", "compat redis:8.8"),
        ("rename-command get", "COMMAND NEW-NAME"),
        ("include inc.conf", "included file inc.conf"),
        ("\0h\0z", "UTF-8"),
    ],
)
def test_a_refused_line_is_explained_beneath_the_usual_message(line, hint):
    with pytest.raises(FileError) as caught:
        started(line.encode(), b"hz x")
    before, _, after = caught.value.explained().partition(caught.value.report())
    assert before == "" and hint in after


def test_a_comment_after_a_user_is_reported_without_the_password():
    acl, errors = users_of(b"\nuser app on >secret +get # the shop\n")
    assert b"line 2: A comment cannot follow" in errors and b"secret" not in errors
    assert b"app" not in acl.users


def test_an_invalid_rule_is_reported_by_its_position():
    errors = users_of(b"user app on secret +get\n")[1]
    assert b"Word 4 is not a rule" in errors and b"secret" not in errors


def test_users_after_a_zero_byte_are_not_dropped_silently():
    assert users_of(b"user app on\n\0user default off\n")[1]


@pytest.mark.processes
def test_a_directive_without_effect_is_logged():
    with (
        start_gossamer("redis:7.2", "--jemalloc-bg-thread", "no", "--hz", "20") as server,
        server.client() as client,
    ):
        client.call("CONFIG", "SET", "activedefrag", "yes", "timeout", "100")
        assert re.findall(r"'(\S+)' is accepted but", server.log.read_text()) == [
            "jemalloc-bg-thread",
            "activedefrag",
        ]
