"""Every write command reports exactly what it changed: WATCH, the AOF and replicas depend on that.

Random sequences of every group of data commands run on an engine with a manual clock. After each command the
whole data set is compared with what it was before, and with what the engine reported. At the end a second
engine, which was given only the propagated effects, must hold the same data.
"""

from __future__ import annotations

import importlib
import os
from pathlib import Path

import pytest
from hypothesis import HealthCheck, Phase, given, settings

from conformance.arguments import Group, Snippet, Step
from conformance.newer_group import NEWER_GROUPS
from conformance.propagation import BEGIN, END, Effect, Recorder
from conformance.propagation_groups import DATA_GROUPS, FORMS_GROUP, SERVED_GROUP
from gossamer.base.clock import ManualClock
from gossamer.base.event_log import LOG_NOTICE, EventLog
from gossamer.base.limits import Limits
from gossamer.base.rng import Random64
from gossamer.config.file import start
from gossamer.engine.client import Client
from gossamer.engine.commands.config import EngineSettings
from gossamer.engine.debug.digest import value_digest
from gossamer.engine.engine import Engine
from gossamer.engine.interfaces import EngineHooks
from gossamer.keyspace.keyspace import Keyspace
from gossamer.persistence.aof_loading import AofClient
from gossamer.server.command_table import all_commands
from gossamer.server.config_backend import FileSystemBackend
from support.in_process.fakes import Tape

EXAMPLES = int(os.environ.get("GOSSAMER_EXAMPLES", "8"))
NAMES = [name for name in DATA_GROUPS if name != "events"]  # which changes what is propagated
ALL = (
    *(importlib.import_module(f"conformance.groups.{name}").GROUP for name in NAMES),
    FORMS_GROUP,
    SERVED_GROUP,
    *NEWER_GROUPS,
)
# No keyspace event names the keys. PFCOUNT stores what it counted, and PFDEBUG changes only the encoding.
TELLS_WITHOUT_KEY = (b"FLUSHALL", b"FLUSHDB", b"SWAPDB", b"PFCOUNT", b"PFDEBUG")

Content = dict[tuple[int, bytes], tuple[bytes, int]]


class Sleeper(EngineHooks):
    """DEBUG SLEEP moves the clock."""

    def __init__(self, clock: ManualClock) -> None:
        self.clock = clock

    def sleep(self, seconds: float) -> None:
        self.clock.advance_ms(int(seconds * 1000))


class Silent(EventLog):
    """Neither the engine nor the loader may have anything to report."""

    def write(self, level: int, text: str) -> None:
        if level >= LOG_NOTICE:
            raise AssertionError(text)


def new_engine(compat: str, group: Group, clock: ManualClock) -> Engine:
    words = ["--enable-debug-command", "yes", "--databases", "16", "--compat", compat]
    config = start([word.encode() for word in words], FileSystemBackend())
    engine = Engine(clock, Limits(), Random64(7), 16)
    EngineSettings(engine, config).connect()
    engine.backends.hooks = Sleeper(clock)
    engine.backends.log = Silent()
    engine.add_commands(all_commands())
    for name, setting in (group.config or {}).items():
        if config.find(name.encode()) is not None:
            config.set([(name.encode(), setting.encode())])
    config.set([(b"notify-keyspace-events", b"KEA")])
    return engine


def content_of(keyspace: Keyspace) -> Content:
    """Every key, due ones too, with a digest of its value and its expire time."""
    content: Content = {}
    for database in keyspace.databases:
        for key in database.keys() if database.size() else ():
            assert database.table.find(key)
            expire_ms = int(database.table.at_expire)
            content[int(database.index), key] = (
                value_digest(database.found_value(key), expire_ms),
                expire_ms,
            )
    return content


class Subject:
    """An engine with clients, and everything that it reports."""

    def __init__(self, compat: str, group: Group) -> None:
        self.clock = ManualClock()
        self.engine = new_engine(compat, group, self.clock)
        self.feed = Recorder()
        self.engine.effects.feeds.append(self.feed)
        self.clients = [self.engine.new_client() for _ in range(group.clients)]
        for client in self.clients:
            client.address = b"127.0.0.1:1"
        self.listener = self.engine.new_client()
        self.engine.execute(self.listener, [b"PSUBSCRIBE", b"__keyspace@*"])
        self.told: list[Effect] = []
        self.has_streams = group.name.startswith("streams")

    def run(self, step: Step) -> None:
        """A command, with the promise checked."""
        client = self.clients[step.client]
        if client.wait is not None or client.closed:
            return
        before = content_of(self.engine.keyspace)
        dirty = int(self.engine.state.dirty)
        watcher = self.watcher(before)
        self.listener.reply.out.truncate(0)
        self.engine.begin_iteration()
        self.engine.execute(client, list(step.argv))
        client.reply.out.truncate(0)
        after = content_of(self.engine.keyspace)
        effects = self.feed.pop_effects()
        self.told += effects
        assert not self.engine.effects.waiting, "effects left behind"
        wrote = int(self.engine.state.dirty) != dirty
        own = [e for e in effects if e not in (BEGIN, END)]
        changed = {name for name in before.keys() | after.keys() if before.get(name) != after.get(name)}
        removed_by_server = len(own) > 0 and all(is_removal(effect) for effect in own)
        if changed:
            assert own, f"{changed} changed, and no effect tells it"
            assert wrote or removed_by_server, f"{changed} changed, and dirty did not move"
            # Redis holds that a key which was due when it was watched does not change when it goes.
            now_ms = int(self.engine.state.now_ms)
            if any(name in before and not 0 < before[name][1] < now_ms for name in changed):
                assert watcher.watch_dirty, f"{changed} changed, and a WATCH did not see it"
            self.check_events(own, changed)
        if wrote:
            # A consumer that XREADGROUP created without entries counts as a change, and no real server
            # propagates it.
            assert own or self.has_streams, "dirty moved, and no effect tells why"
        elif own and not removed_by_server:
            told = {effect.argv[0].upper() for effect in own}
            assert told <= {b"FLUSHALL", b"FLUSHDB", b"DEL", b"UNLINK", b"HDEL", b"SREM"}, (
                "an effect of no change"
            )
        self.engine.free_client(watcher)

    def watcher(self, content: Content) -> Client:
        watcher = self.engine.new_client()
        for index, key in content:
            watcher.db = self.engine.keyspace.databases[index]
            self.engine.watches.add(watcher, key)
        return watcher

    def check_events(self, effects: list[Effect], changed: set[tuple[int, bytes]]) -> None:
        if any(effect.argv[0].upper() in TELLS_WITHOUT_KEY for effect in effects):
            return
        said = self.listener.reply.out.getvalue()
        for index, key in changed:
            name = b"__keyspace@%d__:%s\r\n" % (index, key)
            assert name in said, f"{key!r} changed, and no keyspace event says so"


def is_removal(effect: Effect) -> bool:
    if effect.argv[0] in (b"HDEL", b"SREM"):
        return True  # of fields or members whose time was over
    return effect.argv[0] in (b"DEL", b"UNLINK") and len(effect.argv) == 2


def replayed(compat: str, group: Group, effects: list[Effect], clock: ManualClock) -> Content:
    """The data set of an engine that loads these effects as an AOF."""
    engine = new_engine(compat, group, clock)
    engine.begin_iteration()
    engine.state.expires_now = engine.state.hides_expired = False
    loader = AofClient(engine, Silent(), "effects")
    database = 0
    in_unit = False
    for effect in effects:
        if effect.database not in (database, -1):
            database = effect.database
            loader.run_command([b"SELECT", b"%d" % database], in_unit, 0)
        in_unit = effect != END and (in_unit or effect == BEGIN)
        loader.run_command(list(effect.argv), in_unit, 0)
    return content_of(engine.keyspace)


@pytest.mark.sample(15)
@pytest.mark.slow
@pytest.mark.parametrize("compat", ["redis:7.0", "valkey:8.0"])
@pytest.mark.parametrize("group", ALL, ids=lambda group: str(group.name))
def test_every_change_is_propagated_and_replays_to_the_same_data_set(group: Group, compat: str) -> None:
    @settings(
        max_examples=EXAMPLES,
        database=None,
        deadline=None,
        suppress_health_check=list(HealthCheck),
        phases=[Phase.explicit, Phase.generate, Phase.shrink],
        print_blob=True,
    )
    @given(group.sequences())
    def run(snippets: list[Snippet]) -> None:
        subject = Subject(compat, group)
        for part in snippets:
            for step in part.steps:
                subject.run(step)
        ours = content_of(subject.engine.keyspace)
        theirs = replayed(compat, group, subject.told, subject.clock)
        assert ours == theirs, "\n".join(str(effect) for effect in subject.told)

    run()


def propagated_by(*lines: str) -> list[bytes]:
    """What a feed receives while these commands run."""
    engine = new_engine("redis:7.0", FORMS_GROUP, ManualClock())
    tape = Tape()
    engine.effects.feeds.append(tape)
    client = engine.new_client()
    client.address = b"127.0.0.1:1"
    for line in lines:
        engine.begin_iteration()
        engine.execute(client, line.encode().split())
    return tape.told


def test_a_single_write_is_propagated_without_multi() -> None:
    assert propagated_by("SET k v", "GET k", "SELECT 3", "INCR n") == [
        b"0:SET k v",
        b"3:INCR n",
    ]


def test_a_transaction_is_propagated_in_multi_only_with_two_writes_or_more() -> None:
    one = propagated_by("MULTI", "GET k", "SET k v", "EXEC")
    assert one == [b"0:SET k v"]
    two = propagated_by("MULTI", "SET k v", "SELECT 1", "DEL none", "SET k w", "EXEC")
    assert two == [b"MULTI", b"0:SET k v", b"1:SET k w", b"EXEC"]


def test_messages_go_only_to_replicas_and_inside_their_transaction() -> None:
    assert propagated_by("PUBLISH c m", "SPUBLISH s m") == [
        b"message 0:PUBLISH c m",
        b"message 0:SPUBLISH s m",
    ]
    unit = propagated_by("SELECT 2", "MULTI", "PUBLISH c m", "SET k v", "EXEC")
    assert unit == [b"MULTI", b"message 2:PUBLISH c m", b"2:SET k v", b"EXEC"]


def test_a_key_that_a_read_expires_is_propagated_at_once() -> None:
    calls = propagated_by("SET k v PX 1", "DEBUG SLEEP 0.005", "GET k", "GET k")
    assert calls[1:] == [b"0:DEL k"]
    calls = propagated_by("SET k v PX 1", "DEBUG SLEEP 0.005", "SET k w")
    assert calls[1:] == [b"MULTI", b"0:DEL k", b"0:SET k w", b"EXEC"]


def test_a_key_that_a_rejected_command_expires_is_propagated() -> None:
    calls = propagated_by("SET k v PX 1", "RPUSH l x", "DEBUG SLEEP 0.005", "RENAME k l", "MSETNX l y k z")
    assert calls[2:] == [b"0:DEL k"]


@pytest.mark.parametrize("weights", ["MSET wa 1 wb 1", "SET other 1"])
def test_a_sort_with_ties_is_propagated_as_its_result(weights: str) -> None:
    calls = propagated_by(weights, "RPUSH l b a", "SORT l BY w* ALPHA STORE r")
    assert calls[2:] == [b"MULTI", b"0:DEL r", b"0:RPUSH r b a", b"EXEC"]
    calls = propagated_by("SET wa 1", "RPUSH l b a", "SORT l BY w* ALPHA STORE r")
    assert calls[2:] == [b"0:SORT l BY w* ALPHA STORE r"]


def test_commands_report_changes_instead_of_counting_them_by_hand() -> None:
    sources = Path(importlib.import_module("gossamer").__file__ or "").parent
    by_hand = [
        f"{path.relative_to(sources)}:{number}"
        for package in ("commands", "engine")
        for path in sorted((sources / package).rglob("*.py"))
        for number, line in enumerate(path.read_text(encoding="utf-8").splitlines(), 1)
        if "dirty +=" in line or "dirty -=" in line
    ]
    assert {place.partition(":")[0] for place in by_hand} == {"commands/session.py"}, by_hand
