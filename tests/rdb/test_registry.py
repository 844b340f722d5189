"""A registered type works in payloads, files, the AOF, digests and the tools."""

import contextlib
import json
import random

import pytest

from conformance.test_streams_and_arrays import ARRAYS, NACKS, STREAMS, TRIMMING, run_of
from gossamer.base.build import compiled
from gossamer.base.compat import REDIS_88
from gossamer.base.errors import CorruptError
from gossamer.base.limits import Limits
from gossamer.cli import rdb as rdb_cli
from gossamer.cli.main import main
from gossamer.datatypes.value import Value
from gossamer.engine.debug.digest import value_digest
from gossamer.rdb.format import MODULE_STRING
from gossamer.rdb.measure import KINDS
from gossamer.rdb.modules import ModuleType
from gossamer.rdb.payload import dump, restore
from gossamer.rdb.registry import TYPES_BY_NAME, type_of
from rdb.content import collect
from rdb.old_files import file, key
from support.engines import new_client
from support.replicas import value_of


def test_the_command_line_offers_every_kind():
    assert [name.encode() for name in rdb_cli.TYPES] == KINDS


@pytest.mark.parametrize("templates", [ARRAYS, STREAMS + TRIMMING + NACKS], ids=["array", "stream"])
def test_commands_rebuild_a_value_and_damage_to_its_payload_is_only_ever_refused(templates):
    client, rng = new_client(REDIS_88), random.Random(1)
    for seed in range(30):
        for words in run_of(templates, seed):
            client.call(*words)
        if (value := client.client.db.peek(b"k")) is None:
            continue
        assert not any(client.call(*words).is_error for words in type_of(value).commands(b"copy", value))
        assert value_of(client, "copy") == value_of(client, "k"), seed
        for _ in range(40):
            damaged = bytearray(dump(value, 14, False))
            damaged[rng.randrange(len(damaged) - 10)] = rng.choice([0, 1, 2, 0x81, 0xFF])
            with contextlib.suppress(CorruptError):
                dump(restore(bytes(damaged), Limits()), 10)


@pytest.mark.skipif(compiled(), reason="compiled classes cannot be extended by a test")
def test_a_module_type_needs_only_its_registration(monkeypatch, tmp_path, capfd):
    class Document(Value):
        text = b"{}"

        def type_name(self):
            return b"Document1"

        def is_void(self):
            return False

        def memory_bytes(self):
            return len(self.text)

    class DocumentType(ModuleType):
        def read_fields(self, source, encoding_version, limits):
            assert (encoding_version, source.length()) == (3, MODULE_STRING)
            document = Document()
            document.text = source.string()
            return document

        def write_fields(self, output, value):
            output.length(MODULE_STRING)
            output.string(value.text)

        def pairs(self, value):
            return [b"$", value.text]

    monkeypatch.setitem(TYPES_BY_NAME, b"Document1", DocumentType(b"Document1", 3))
    client, payload = new_client(), dump(Document(), 11)
    assert client.answer("RESTORE", "k", 0, payload) == b"OK"
    assert (client.answer("TYPE", "k"), client.answer("DUMP", "k")) == (b"Document1", payload)
    assert client.answer("SCAN", 0, "TYPE", "Document1")[1] == [b"k"]
    path = tmp_path / "dump.rdb"
    path.write_bytes(file(11, key(7, b"k", payload[1:-10])))
    assert value_digest(collect(path.read_bytes()).databases[0][b"k"], 0) == value_digest(Document(), 0)
    assert main(["rdb", "-c", "json", str(path)]) == 0
    assert json.loads(capfd.readouterr().out) == [{"k": {"$": "{}"}}]
