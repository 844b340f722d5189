"""Configuration files in memory: reading, including, rewriting."""

import pytest

from gossamer.base.compat import REDIS_70, REDIS_72, VALKEY_80
from gossamer.config.config import Config, ConfigBackend
from gossamer.config.file import (
    FileError,
    Loader,
    UnreadableFile,
    absolute_path,
    parse_arguments,
    rewrite,
    rewritten,
    start,
)


class Files(ConfigBackend):
    """Files by path."""

    def __init__(self, files):
        self.files = dict(files)

    def current_directory(self):
        return b"/work"

    def read_file(self, path):
        if path not in self.files:
            raise FileNotFoundError(2, "No such file or directory")
        return self.files[path]

    def expand(self, pattern):
        if b"*" not in pattern:
            return [pattern]
        return sorted(path for path in self.files if path.startswith(pattern.rstrip(b"*")))

    def replace_file(self, path, content):
        self.files[path] = content


def loaded(text, files=()):
    config = Config(REDIS_72, Files(files))
    Loader(config).load(text)
    return config


def test_the_last_line_of_a_directive_wins():
    assert loaded(b"timeout 1\nTimeout 2\n").number("timeout") == 2


def test_save_lines_add_up_from_the_first():
    assert loaded(b"").save_points() == [(3600, 1), (300, 100), (60, 10000)]
    assert loaded(b"save 1 2\nsave 3 4 5 6").save_points() == [(1, 2), (3, 4), (5, 6)]
    assert loaded(b'save 1 2\nsave ""').save_points() == []
    assert loaded(b'save 1 2\nsave ""\nsave 7 8').save_points() == [(7, 8)]


def test_includes_are_read_in_place_and_in_order():
    files = {b"a.conf": b"timeout 5\nhz 20", b"d/2": b"hz 22", b"d/1": b"hz 21"}
    config = loaded(b"timeout 1\ninclude a.conf\nhz 9\ninclude d/*\ninclude none*", files)
    assert (config.settings.timeout, config.settings.hz) == (5, 22)


def test_a_file_that_includes_itself_is_refused():
    with pytest.raises(FileError, match="nested include"):
        loaded(b"include a.conf", {b"a.conf": b"include a.conf"})


def test_an_included_file_reports_its_own_line():
    with pytest.raises(FileError) as caught:
        loaded(b"\n\n\ninclude a.conf", {b"a.conf": b"\nhz x"})
    assert (caught.value.number, caught.value.line) == (2, b"hz x")


def test_compat_applies_to_the_directives_of_all_lines():
    config = start([b"f.conf", b"--compat", b"valkey:8.0"], Files({b"/work/f.conf": b"primaryauth x\n"}))
    assert (config.compat, config.text("masterauth")) == (VALKEY_80, b"x")
    with pytest.raises(
        FileError, match="one of the following: redis:7.0, redis:7.2, redis:7.4, redis:8.0, valkey:8.0"
    ):
        start([b"--compat", b"redis:9"], Files({}))


def test_a_directive_of_another_version_takes_effect_and_is_rewritten():
    text = b"log-format json\nprimaryauth secret\n"
    config = loaded(text)
    assert (config.settings.log_format, config.text("masterauth")) == (b"json", b"secret")
    config.set([(b"log-format", b"logfmt"), (b"masterauth", b"new")])
    assert rewritten(config, text).startswith(b'log-format logfmt\nmasterauth "new"\n')
    assert Config(REDIS_72).find(b"log-format") is None
    with pytest.raises(FileError, match="must be 'yes' or 'no'"):
        loaded(b"cluster-slot-stats-enabled maybe\n")


def test_users_renamed_commands_and_modules_are_kept_with_their_lines():
    config = loaded(b'user a on\n\nrename-command GET ""\nloadmodule /m.so x\n')
    assert config.users == [(1, b"user a on", [b"user", b"a", b"on"])]
    assert config.renamed_commands == [(3, b'rename-command GET ""', [b"rename-command", b"GET", b""])]
    assert config.modules[0][2] == [b"loadmodule", b"/m.so", b"x"]


def test_the_report_names_line_and_reason():
    with pytest.raises(FileError) as caught:
        start([b"--hz", b"x"], Files({}))
    assert caught.value.report() == (
        "\n*** FATAL CONFIG FILE ERROR (Redis 7.2.4) ***\nReading the configuration file, at line 2\n"
        ">>> 'hz \"x\"'\nargument couldn't be parsed into an integer\n"
    )


def test_a_missing_file_is_named_by_its_absolute_path():
    with pytest.raises(
        UnreadableFile, match="can't open config file '/work/no.conf': No such file or directory"
    ):
        start([b"no.conf"], Files({}))


@pytest.mark.parametrize(
    ("path", "absolute"),
    [(b"/x", b"/x"), (b"x", b"/work/x"), (b"./x", b"/work/x"), (b"../x", b"/x"), (b"../../a/x", b"/a/x")],
)
def test_a_path_is_made_absolute(path, absolute):
    assert absolute_path(path, Files({})) == absolute


def test_a_command_line_becomes_lines():
    assert (
        parse_arguments([b"--port", b"1", b"--bind", b"a", b"b c"]).options == b'port "1" \nbind "a" "b c" '
    )
    arguments = parse_arguments([b"f", b"--hz", b"1", b"-"])
    assert (arguments.file, arguments.reads_input) == (b"f", True)


def test_rewriting_twice_changes_nothing_the_second_time():
    config = loaded(b"timeout 3")
    once = rewritten(config, b"# c\n\n\ntimeout 1\ntimeout 2\n")
    twice = rewritten(config, once)
    assert once.startswith(b"# c\n\ntimeout 3\n\n# Generated by CONFIG REWRITE\nsave 3600 1\n")
    assert b'\ndir "/work"\n' in once
    assert rewritten(config, twice) == twice


@pytest.mark.parametrize("compat", [REDIS_70, REDIS_72, VALKEY_80])
def test_a_rewritten_file_gives_the_same_configuration(compat):
    files = Files({})
    config = Config(compat, files)
    config.config_file = b"/work/f"
    config.set(
        [
            (b"requirepass", b"a \"b'\x00\xff\\"),
            (b"save", b"1 2 3 4"),
            (b"client-output-buffer-limit", b"slave 1 2 3"),
            (b"maxmemory-clients", b"7%"),
            (b"bind", b""),
            (b"notify-keyspace-events", b"KEA"),
            (b"shutdown-on-sigterm", b"save now"),
            (b"latency-tracking-info-percentiles", b""),
            (b"slave-priority", b"3"),
            (b"maxmemory", b"18446744073709551615"),
        ]
    )
    rewrite(config)
    again = start([b"f"], files, compat)
    assert again.get([b"*"]) == config.get([b"*"])


def test_lines_without_a_corresponding_value_are_kept():
    old = b'include x\nrename-command a b\nloadmodule m\nuser u on\nforeign "open\n'
    content = rewritten(loaded(b""), old)
    assert content.startswith(
        b'include x\nrename-command a b\nloadmodule m\nuser u on\n# ??? foreign "open\n'
    )


def test_users_come_from_their_owner_when_there_is_one():
    config = loaded(b"")
    config.user_lines = lambda: [b"user b on", b"user c off"]
    content = rewritten(config, b"user a on\nuser z on\nuser y on\n")
    assert content.startswith(b"user b on\nuser c off\n")
    assert b"user y" not in content
