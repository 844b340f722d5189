"""The ways back that the help shows: from a standby pair, and from a migration."""

from string import Template

import pytest

from gossamer.cli.help.contents import topic_page
from sim.tools.kit import KitWorld
from sim.tools.systems import Replicated


def commands_of(topic, **servers):
    lines = [line for section in topic_page(topic).sections for line in section.lines]
    return [Template(line).safe_substitute(servers).removeprefix("gossamer ") for line in lines if line]


@pytest.mark.parametrize("is_complete", [False, True])
def test_a_stopped_copy_says_how_to_end_the_pair(is_complete):
    with KitWorld() as world:
        a, b = (Replicated(world, 0, name).primary() for name in "ab")
        a.value("SET", "key", 1)
        a.value("CONFIG", "SET", "repl-diskless-sync-delay", 0 if is_complete else 20)
        run = world.start(f"standby run {a} {b}")
        world.sleep(3)
        run.signal("SIGINT")
        run.wait()
        assert run.status == 0 and "gossamer help sites" in run.text
        assert (" follows " in run.text) == is_complete
        promotion, *deletions = commands_of("sites", A=a, B=b)[-3:]
        world.succeed(promotion if is_complete else f"{promotion} --allow-loss")
        for deletion in deletions:
            world.succeed(f"{deletion} --yes")
        assert b.value("SET", "key", 2) == b"OK"
        assert a.value("KEYS", "*") == b.value("KEYS", "*") == [b"key"]


def test_a_migration_can_be_reversed():
    with KitWorld() as world:
        old, new = (Replicated(world, 0, name).primary() for name in "ab")
        new.value("SET", "key", 1)
        _, back = (line for line in commands_of("migrating", OLD=old, NEW=new) if "--follow" in line)
        run = world.start(back.partition(" & ")[0])
        assert run.wait_for_text(" follows ")
        run.signal("SIGUSR1")
        assert run.wait_for_text("it is safe to switch") and old.value("GET", "key") == b"1"
