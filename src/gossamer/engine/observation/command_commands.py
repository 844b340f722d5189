"""COMMAND: describes the server's commands to clients.

Owns: the reply formats of COMMAND and its subcommands. Their content comes from the command table, and for COMMAND
DOCS from command_docs.py. Must not know what any command does.
"""

from typing import Final

from gossamer.base.errors import CommandError
from gossamer.base.glob import match
from gossamer.commands.key_positions import (
    KEY_FLAG_ORDER,
    KeyReference,
    find_keys,
    has_keys,
    has_movable_keys,
    legacy_range,
)
from gossamer.commands.table import FLAG_NAMES, Command, KeySpec
from gossamer.engine.engine import Caller
from gossamer.engine.observation.command_docs import help_lines, write_docs
from gossamer.resp.errors import SYNTAX
from gossamer.resp.writer import ReplyWriter

# Internal flags that COMMAND does not show.
HIDDEN_FLAGS: Final = frozenset(
    ("may_replicate", "touches_arbitrary_keys", "protected", "sentinel", "only_sentinel")
)

# Any cluster node answers these, but redis-py sends no command without a key unless it knows it. So in a cluster their
# first argument is listed as the first key, though in no key specification.
ROUTED_BY_ARGUMENT: Final = frozenset(
    b"ft.get ft.hybrid ft.mget ts.mget ts.mrange ts.mrevrange ts.queryindex ts.querylabels".split()
)


def command(client: Caller, argv: list[bytes]) -> None:
    """COMMAND: every command."""
    table = client.engine.commands.by_name
    client.reply.array(len(table))
    for entry in table.values():
        client.reply.raw(description(client, entry, False))


def command_count(client: Caller, argv: list[bytes]) -> None:
    """COMMAND COUNT: the number of commands, not counting subcommands."""
    client.reply.integer(len(client.engine.commands.by_name))


def command_info(client: Caller, argv: list[bytes]) -> None:
    """COMMAND INFO [name ...]: in request order, with null for unknown commands."""
    if len(argv) == 2:
        command(client, argv)
        return
    client.reply.array(len(argv) - 2)
    for name in argv[2:]:
        entry = command_by_full_name(client.engine.commands.by_name, name)
        if entry is None:
            client.reply.null()
        else:
            client.reply.raw(description(client, entry, False))


def command_docs(client: Caller, argv: list[bytes]) -> None:
    """COMMAND DOCS [name ...]: unknown commands are omitted."""
    table = client.engine.commands.by_name
    if len(argv) == 2:
        entries = list(table.values())
    else:
        asked = [command_by_full_name(table, name) for name in argv[2:]]
        entries = [entry for entry in asked if entry is not None]
    client.reply.map(len(entries))
    for entry in entries:
        client.reply.raw(description(client, entry, True))


def description(client: Caller, entry: Command, is_docs: bool) -> bytes:
    """A command's encoded part of COMMAND or of COMMAND DOCS. It never changes, so it is built once per protocol."""
    descriptions = client.engine.commands.descriptions
    forms = descriptions.get(entry)
    if forms is None:
        forms = [b""] * 4
        descriptions[entry] = forms
    form = client.reply.protocol - (0 if is_docs else 2)
    if not forms[form]:
        writer = ReplyWriter(client.reply.compat)
        writer.protocol = client.reply.protocol
        if is_docs:
            writer.bulk(entry.full_name)
            subs = [sub.full_name for sub in entry.subcommands.values()]
            write_docs(writer, entry.full_name, subs, client.limits.compat)
        else:
            write_command(writer, entry, client.engine.backends.shards is not None)
        forms[form] = writer.out.getvalue()
    return forms[form]


def command_list(client: Caller, argv: list[bytes]) -> None:
    """COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN glob]: names, subcommands included."""
    names: list[bytes] = []
    everything = all_commands(client.engine.commands.by_name)
    if len(argv) == 2:
        names = [entry.full_name for entry in everything]
    elif len(argv) == 5 and argv[2].lower() == b"filterby":
        kind = argv[3].lower()
        wanted = argv[4]
        if kind == b"aclcat":
            category = wanted.decode("latin-1").lower()
            names = [entry.full_name for entry in everything if category in entry.all_categories]
        elif kind == b"pattern":
            names = [entry.full_name for entry in everything if match(wanted, entry.full_name, True)]
        elif kind == b"module":
            names = [entry.full_name for entry in everything if entry.module and entry.module == wanted]
        else:
            raise CommandError(SYNTAX)
    else:
        raise CommandError(SYNTAX)
    client.reply.bulk_array(names)


def command_getkeys(client: Caller, argv: list[bytes]) -> None:
    """COMMAND GETKEYS command [argument ...]: the keys of that request."""
    found = keys_of_request(client, argv[2:])
    client.reply.array(len(found))
    for reference in found:
        client.reply.bulk(argv[2 + reference.position])


def command_getkeysandflags(client: Caller, argv: list[bytes]) -> None:
    """COMMAND GETKEYSANDFLAGS command [argument ...]: each key with what the command does with it."""
    found = keys_of_request(client, argv[2:])
    client.reply.array(len(found))
    for reference in found:
        client.reply.array(2)
        client.reply.bulk(argv[2 + reference.position])
        write_names(client.reply, ordered(reference.flags, KEY_FLAG_ORDER))


def container_help(client: Caller, argv: list[bytes]) -> None:
    """HELP of any command with subcommands, generated from the documentation of those that this server has."""
    container = client.engine.commands.by_name[argv[0].lower()]
    client.reply.simple_array(help_lines(container.name, list(container.subcommands), client.limits.compat))


def keys_of_request(client: Caller, request: list[bytes]) -> list[KeyReference]:
    entry = client.engine.commands.find(request)
    if entry is None:
        raise CommandError(b"ERR Invalid command specified")
    if not has_keys(entry):
        raise CommandError(b"ERR The command has no key arguments")
    if len(request) != entry.arity if entry.arity > 0 else len(request) < -entry.arity:
        raise CommandError(b"ERR Invalid number of arguments specified for command")
    found = find_keys(entry, request)
    if not found and "no_mandatory_keys" not in entry.flag_names:
        raise CommandError(b"ERR Invalid arguments specified for command")
    return found


def command_by_full_name(table: dict[bytes, Command], name: bytes) -> Command | None:
    """A command by `name` or `container|subcommand`, case-insensitively."""
    head, bar, tail = name.lower().partition(b"|")
    entry = table.get(head)
    if entry is None or not bar:
        return entry
    return entry.subcommands.get(tail)


def all_commands(table: dict[bytes, Command]) -> list[Command]:
    """Commands and subcommands."""
    everything: list[Command] = []
    for entry in table.values():
        everything.append(entry)
        if entry.subcommands:
            everything.extend(entry.subcommands.values())
    return everything


def flags_of(entry: Command) -> tuple[str, ...]:
    """The flags as COMMAND prints them."""
    shown = [flag for flag in entry.flag_names if flag not in HIDDEN_FLAGS]
    if "movablekeys" not in shown and has_movable_keys(entry):
        shown.append("movablekeys")
    return ordered(tuple(shown), FLAG_NAMES)


def ordered(names: tuple[str, ...], order: tuple[str, ...]) -> tuple[str, ...]:
    return tuple(name for name in order if name in names)


def write_names(reply: ReplyWriter, names: tuple[str, ...]) -> None:
    reply.simple_set([name.encode() for name in names])


def write_command(reply: ReplyWriter, entry: Command, in_cluster: bool = False) -> None:
    """Write the ten elements that describe a command."""
    reply.array(10)
    reply.bulk(entry.full_name)
    reply.integer(entry.arity)
    flags = flags_of(entry)
    if reply.compat.names_commandlog:
        flags = tuple([flag.replace("slowlog", "commandlog") for flag in flags])
    write_names(reply, flags)
    is_routed = in_cluster and entry.name in ROUTED_BY_ARGUMENT
    for number in [1, 1, 1] if is_routed else list(legacy_range(entry)):
        reply.integer(number)
    reply.simple_set([b"@" + name.encode() for name in entry.all_categories])
    reply.set(len(entry.tips))
    reply.bulks(list(entry.tips))
    reply.set(len(entry.keys))
    for spec in entry.keys:
        write_key_spec(reply, spec)
    reply.set(len(entry.subcommands))
    for sub in entry.subcommands.values():
        write_command(reply, sub)


def write_key_spec(reply: ReplyWriter, spec: KeySpec) -> None:
    """Write a key specification: its flags, where the search begins, and how the keys are found."""
    reply.map(4 if spec.notes else 3)
    if spec.notes:
        reply.bulk(b"notes")
        reply.bulk(spec.notes)
    reply.bulk(b"flags")
    write_names(reply, ordered(spec.flags, KEY_FLAG_ORDER))
    if spec.unknown_begin:
        write_search(reply, b"begin_search", b"unknown", ())
    elif spec.keyword:
        begin = ((b"keyword", spec.keyword), (b"startfrom", b"%d" % spec.start_from))
        write_search(reply, b"begin_search", b"keyword", begin)
    else:
        write_search(reply, b"begin_search", b"index", ((b"index", b"%d" % spec.index),))
    if spec.unknown_find:
        write_search(reply, b"find_keys", b"unknown", ())
    elif spec.count_at >= 0:
        count = ((b"keynumidx", b"%d" % spec.count_at), (b"firstkey", b"%d" % spec.first))
        write_search(reply, b"find_keys", b"keynum", (*count, (b"keystep", b"%d" % spec.step)))
    else:
        keys = ((b"lastkey", b"%d" % spec.last), (b"keystep", b"%d" % spec.step))
        write_search(reply, b"find_keys", b"range", (*keys, (b"limit", b"%d" % spec.limit)))


def write_search(
    reply: ReplyWriter, name: bytes, kind: bytes, fields: tuple[tuple[bytes, bytes], ...]
) -> None:
    """Write a key specification's begin_search or find_keys: its type and fields (only `keyword` is a string)."""
    reply.bulk(name)
    reply.map(2)
    reply.bulk(b"type")
    reply.bulk(kind)
    reply.bulk(b"spec")
    reply.map(len(fields))
    for field, value in fields:
        reply.bulk(field)
        if field == b"keyword":
            reply.bulk(value)
        else:
            reply.integer(int(value))


_READS: Final = "loading stale"

COMMANDS: Final = (
    Command(
        b"command", command, -1, _READS, "connection",
        tips=(b"nondeterministic_output_order",),
        subcommands=(
            Command(b"count", command_count, 2, _READS, "connection"),
            Command(
                b"docs", command_docs, -2, _READS, "connection", tips=(b"nondeterministic_output_order",)
            ),
            Command(b"getkeys", command_getkeys, -4, _READS, "connection", only="before_72"),
            Command(b"getkeys", command_getkeys, -3, _READS, "connection", only="since_72"),
            Command(b"getkeysandflags", command_getkeysandflags, -4, _READS, "connection", only="before_72"),
            Command(b"getkeysandflags", command_getkeysandflags, -3, _READS, "connection", only="since_72"),
            Command(b"help", container_help, 2, _READS, "connection"),
            Command(
                b"info", command_info, -2, _READS, "connection", tips=(b"nondeterministic_output_order",)
            ),
            Command(
                b"list", command_list, -2, _READS, "connection", tips=(b"nondeterministic_output_order",)
            ),
        ),
    ),
)  # fmt: skip
