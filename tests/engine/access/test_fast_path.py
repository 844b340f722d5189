"""The fast path of the ACL check allows nothing that the full check denies."""

import random

import pytest

from gossamer.base.compat import REDIS_70, REDIS_88
from gossamer.base.glob import match
from gossamer.engine.access.fast_path import is_plainly_allowed
from gossamer.engine.access.rules import READ_WRITE, KeyPattern
from gossamer.engine.observation.command_commands import all_commands
from support.in_process.engines import new_client

RULES = [b"+@all ~a* %R~r* %W~w* &a*", b"+@read +select|0 ~* resetchannels", b"+@all ~[a12]* ~S* &*"]
WORDS = b"a a a a r w x 0 1 2 GET STORE STREAMS KEYS".split()


@pytest.mark.parametrize("compat", [REDIS_70, REDIS_88])
@pytest.mark.parametrize("rules", RULES)
def test_it_agrees_with_the_full_check(compat, rules):
    rng = random.Random(1)
    engine = new_client(compat).engine
    user = engine.acl.changed(b"user", rules.split())
    outcomes = set()
    for command in all_commands(engine.commands.by_name):
        for _ in range(40):
            count = command.arity if command.arity > 0 else rng.randrange(5) - command.arity
            argv = [command.name, *rng.choices(WORDS, k=count - 1)]
            is_allowed = is_plainly_allowed(user.root, command, argv)
            assert not is_allowed or user.check_fully(command, argv, 0) is None, argv
            outcomes.add(is_allowed)
    assert outcomes == {False, True}


def test_a_key_pattern_matches_as_its_glob_does():
    rng = random.Random(1)
    for _ in range(20_000):
        glob, key = (bytes(rng.choices(b"aab*?[]\\", k=rng.randrange(4))) for _ in range(2))
        assert KeyPattern(glob, READ_WRITE).matches(key) == match(glob, key, False), (glob, key)
