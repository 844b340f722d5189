"""COMMAND DOCS: each command's summary, first release, group, complexity, history and argument tree.

Owns: loading command_docs.json on first use, and the reply format. Must not know the command table; commands are
looked up by full name.

The file has one record per full name (`config|get`); all but the first three fields are optional:

    {"summary": ..., "since": "2.6.12", "group": "string", "complexity": ..., "doc_flags": ["deprecated"],
     "deprecated_since": ..., "replaced_by": ..., "history": [[version, change], ...],
     "arguments": [{"name", "type", "display_text", "key_spec_index", "token", "since", "deprecated_since",
                    "flags", "arguments"}, ...],
     "variants": {"before_72": {field: value or null}, "valkey": ...}}

Records describe Redis 7.2. Anything newer than the emulated release is omitted, and a variant overrides the fields that
differ in another release. `display_text` is present only if it differs from the argument's name.
"""

from collections.abc import Sequence
from typing import Any, Final

from gossamer.base.compat import Compat
from gossamer.base.lazy import Lazy
from gossamer.resp.writer import ReplyWriter

TEXT_FIELDS: Final = ("summary", "since", "group", "complexity", "module")
DEPRECATION_FIELDS: Final = ("deprecated_since", "replaced_by")
ARGUMENT_FIELDS: Final = ("token", "since", "deprecated_since")
BRANCHES: Final = frozenset(("oneof", "block"))


class CommandDocs:
    """The file's records, loaded when first needed."""

    def __init__(self) -> None:
        self.records: dict[str, dict[str, Any]] | None = None

    def record(self, full_name: bytes, compat: Compat) -> dict[str, Any]:
        """A command's record for the emulated release; empty if it is undocumented."""
        if self.records is None:
            import json
            import pkgutil

            of_modules = Lazy("catalog:command_docs").get()()
            data = pkgutil.get_data("gossamer.engine.observation", "command_docs.json")
            assert data is not None
            self.records = {**json.loads(data), **of_modules}
        record = self.records.get(full_name.decode("latin-1"), {})
        for versions, variant in record.get("variants", {}).items():
            if compat.has(versions):
                record = {**record, **variant}
        return record


DOCS: Final = CommandDocs()


def write_docs(reply: ReplyWriter, full_name: bytes, subcommands: list[bytes], compat: Compat) -> None:
    """Write the map that documents a command; `subcommands` are full names."""
    record = DOCS.record(full_name, compat)
    history = [entry for entry in record.get("history") or [] if compat.includes(entry[0])]
    arguments = known_arguments(record.get("arguments") or [], compat)
    texts = [field for field in TEXT_FIELDS if record.get(field) is not None]
    flags = record.get("doc_flags") or []
    deprecation = [field for field in DEPRECATION_FIELDS if record.get(field) is not None]
    parts = (flags, history, arguments, subcommands)
    reply.map(len(texts) + len(deprecation) + sum(1 for part in parts if part))
    write_texts(reply, record, texts)
    if flags:
        reply.bulk(b"doc_flags")
        reply.simple_set([flag.encode() for flag in flags])
    write_texts(reply, record, deprecation)
    if history:
        reply.bulk(b"history")
        reply.set(len(history))
        for version, change in history:
            reply.bulk_array([version.encode(), change.encode()])
    if arguments:
        write_arguments(reply, arguments, compat)
    if subcommands:
        reply.bulk(b"subcommands")
        reply.map(len(subcommands))
        for name in subcommands:
            reply.bulk(name)
            write_docs(reply, name, [], compat)


def known_arguments(arguments: list[dict[str, Any]], compat: Compat) -> list[dict[str, Any]]:
    """The arguments that exist in the emulated release."""
    return [entry for entry in arguments if "since" not in entry or compat.includes(entry["since"])]


def argument_text(argument: dict[str, Any]) -> str:
    """The syntax of one argument: `EX seconds`, `[NX|XX]`, `key [key ...]`."""
    parts = argument.get("arguments") or []
    kind = argument.get("type")
    if kind == "oneof":
        text = "|".join(argument_text(part) for part in parts)
    elif kind == "block":
        text = " ".join(argument_text(part) for part in parts)
    elif kind == "pure-token":
        text = ""
    else:
        text = argument.get("display_text") or argument["name"]
    token = argument.get("token")
    flags = argument.get("flags") or []
    if "multiple" in flags:
        repeated = f"{token} {text}" if token and "multiple_token" in flags else text
        text = f"{text} [{repeated} ...]"
    if token:
        text = f"{token} {text}".strip()
    return f"[{text}]" if "optional" in flags else text


def help_lines(container: bytes, subcommands: list[bytes], compat: Compat) -> tuple[bytes, ...]:
    """The reply to HELP of a command with subcommands (`container`): the syntax and summary of each."""
    lines = [container.upper() + b" <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"]
    for name in sorted(subcommands):
        record = DOCS.record(container + b"|" + name, compat)
        arguments = known_arguments(record.get("arguments") or [], compat)
        lines.append(b" ".join([name.upper(), *(argument_text(each).encode() for each in arguments)]))
        lines.append(b"    " + record["summary"].encode())
    return tuple(lines)


def write_texts(reply: ReplyWriter, record: dict[str, Any], fields: Sequence[str]) -> None:
    for field in fields:
        reply.bulk(field.encode())
        reply.bulk(record[field].encode())


def write_arguments(reply: ReplyWriter, arguments: list[dict[str, Any]], compat: Compat) -> None:
    reply.bulk(b"arguments")
    reply.array(len(arguments))
    for argument in arguments:
        write_argument(reply, argument, compat)


def write_argument(reply: ReplyWriter, argument: dict[str, Any], compat: Compat) -> None:
    """Write one argument, including nested ones."""
    inner = known_arguments(argument.get("arguments", []), compat)
    texts = [field for field in ARGUMENT_FIELDS if field in argument]
    shows_text = compat.since_72 and argument["type"] not in BRANCHES
    has_key = "key_spec_index" in argument
    flags = argument.get("flags", [])
    optional = (shows_text, has_key, bool(flags), bool(inner))
    reply.map(2 + len(texts) + sum(optional))
    write_texts(reply, argument, ["name", "type"])
    if shows_text:
        reply.bulk(b"display_text")
        reply.bulk(argument.get("display_text", argument["name"]).encode())
    if has_key:
        reply.bulk(b"key_spec_index")
        reply.integer(argument["key_spec_index"])
    write_texts(reply, argument, texts)
    if flags:
        reply.bulk(b"flags")
        reply.simple_set([flag.encode() for flag in flags])
    if inner:
        write_arguments(reply, inner, compat)
