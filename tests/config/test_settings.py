"""The typed settings: each belongs to a directive, has its type, and follows CONFIG SET."""

import re
from pathlib import Path

import pytest

from gossamer.base.compat import COMPATS, REDIS_70, VALKEY_80, Compat
from gossamer.base.errors import ConfigError
from gossamer.config import settings
from gossamer.config.config import Config
from gossamer.config.directives import DIRECTIVES

FIELDS = {directive.name.replace("-", "_"): directive for directive in DIRECTIVES}
NAMES = sorted(name for name in dir(Config().settings) if not name.startswith("_"))


def declared_types() -> dict[str, str]:
    """The types as declared in the source: a compiled server accepts no value of another type, an interpreted
    one any.
    """
    source = Path(settings.__file__).with_name("settings.py").read_text(encoding="utf-8")
    return dict(re.findall(r"self\.(\w+): (\w+) =", source))


@pytest.mark.parametrize("compat", COMPATS, ids=lambda compat: compat.name)
def test_every_setting_is_a_directive_and_has_the_declared_type(compat: Compat) -> None:
    declared = declared_types()
    values = Config(compat).settings
    assert sorted(declared) == NAMES
    assert {name: type(getattr(values, name)).__name__ for name in NAMES} == declared


def test_no_default_of_any_version_has_another_type() -> None:
    declared = declared_types()
    for directive in DIRECTIVES:
        name = directive.name.replace("-", "_")
        for value in (directive.default, directive.valkey_default) if name in declared else ():
            kept = directive.setting(value)
            assert type(kept).__name__ == declared[name], name


def test_a_setting_follows_the_directive_and_a_refused_change_leaves_it() -> None:
    config = Config(REDIS_70)
    config.set([(b"repl-timeout", b"7"), (b"appendfsync", b"always"), (b"rdbcompression", b"no")])
    values = config.settings
    assert (values.repl_timeout, values.appendfsync, values.rdbcompression) == (7, b"always", False)

    def refuse() -> None:
        raise ConfigError("no")

    config.on_change("hz", refuse)
    with pytest.raises(ConfigError):
        config.set([(b"repl-timeout", b"8"), (b"hz", b"20")])
    assert (values.repl_timeout, values.hz) == (7, 10)


def test_the_defaults_are_those_of_the_version_also_for_directives_that_it_lacks() -> None:
    for compat in (REDIS_70, VALKEY_80):
        config = Config(compat)
        for name in NAMES:
            directive = config.names.get(FIELDS[name].name, FIELDS[name])
            value = config.values.get(directive.name, directive.default_for(compat))
            expected = directive.setting(value)
            assert getattr(config.settings, name) == expected, name
