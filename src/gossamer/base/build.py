"""Which modules are compiled, and whether this process runs them compiled.

Owns: the lists that the build reads (as text: they must stay literals) and the answer to "which mode?".
Invariant: an install has all hot modules compiled or none, so one of them speaks for all.
"""

from importlib.machinery import EXTENSION_SUFFIXES
from typing import Final

from gossamer.base import limits

# A name that ends in .* stands for every module of a package, its folders included.
# A package is hot when commands run through it.
HOT_MODULES: Final = (
    "gossamer.base.*",
    "gossamer.resp.*",
    "gossamer.datatypes.*",
    "gossamer.rdb.*",
    "gossamer.keyspace.*",
    "gossamer.commands.*",
    "gossamer.config.*",
    "gossamer.engine.*",
    "gossamer.persistence.*",
    "gossamer.replication.*",
    "gossamer.cluster.*",
    "gossamer.server.*",
    "gossamer.modules.api",
    "gossamer.modules.declaration",
    "gossamer.modules.json.*",
    "gossamer.modules.arguments",
    "gossamer.modules.probabilistic.bloom",
    "gossamer.modules.probabilistic.common",
    "gossamer.modules.probabilistic.count_min",
    "gossamer.modules.probabilistic.cuckoo",
    "gossamer.modules.probabilistic.t_digest",
    "gossamer.modules.probabilistic.top_k",
    "gossamer.modules.timeseries.aggregation",
    "gossamer.modules.timeseries.chunks",
    "gossamer.modules.timeseries.compaction",
    "gossamer.modules.timeseries.index",
    "gossamer.modules.timeseries.keys",
    "gossamer.modules.timeseries.samples",
    "gossamer.modules.timeseries.series",
    "gossamer.modules.timeseries.writes",
)

# Modules of those packages that stay interpreted: they run at start-up or for an administrator only, and are
# mostly literals, which cost the C compiler much and gain nothing.
COLD_MODULES: Final = (
    "gossamer.base.intrinsics",  # compiled callers use intrinsics.h
    "gossamer.engine.observation.command_docs",
    "gossamer.config.checks",
    "gossamer.config.directives",
    "gossamer.config.keywords",
    "gossamer.server.embedded_directory",
    "gossamer.config.hints",
    "gossamer.config.ignored",
    "gossamer.modules.json.declarations",
    "gossamer.modules.json.library",
    "gossamer.server.process.crash_report",
    "gossamer.server.process.file_lock",
    "gossamer.server.process.start_code",
    "gossamer.server.process.title",
)

# What the commands of a busy server run through, optimised in full; the other compiled modules less, because that
# takes three times as long to compile and nobody would notice.
FAST_MODULES: Final = (
    "gossamer.base.*",
    "gossamer.resp.*",
    "gossamer.datatypes.*",
    "gossamer.keyspace.*",
    "gossamer.cluster.routing",
    "gossamer.commands.arguments",
    "gossamer.commands.bitmaps",
    "gossamer.commands.expiry",
    "gossamer.commands.geo",
    "gossamer.commands.hashes",
    "gossamer.commands.hyperloglog",
    "gossamer.commands.keys",
    "gossamer.commands.list_moves",
    "gossamer.commands.lists",
    "gossamer.commands.session",
    "gossamer.commands.sets",
    "gossamer.commands.sort",
    "gossamer.commands.stream_arguments",
    "gossamer.commands.stream_options",
    "gossamer.commands.stream_reads",
    "gossamer.commands.streams",
    "gossamer.commands.strings",
    "gossamer.commands.zset_combine",
    "gossamer.commands.zset_pops",
    "gossamer.commands.zset_ranges",
    "gossamer.commands.zsets",
    "gossamer.engine.admission",
    "gossamer.engine.waiting_rooms",
    "gossamer.engine.calls",
    "gossamer.engine.client",
    "gossamer.engine.client_memory",
    "gossamer.engine.observation.command_log",
    "gossamer.engine.effects",
    "gossamer.engine.engine",
    "gossamer.engine.gates",
    "gossamer.engine.keyspace_events",
    "gossamer.engine.lookup",
    "gossamer.engine.memory",
    "gossamer.engine.scripts.lua",
    "gossamer.engine.pubsub",
    "gossamer.engine.request_flags",
    "gossamer.engine.scripts.run",
    "gossamer.engine.scripts.script_commands",
    "gossamer.engine.scripts.scripting",
    "gossamer.engine.observation.statistics",
    "gossamer.engine.tracking",
    "gossamer.engine.transactions",
    "gossamer.engine.waiting",
    "gossamer.engine.watches",
    "gossamer.modules.json.nodes",
    "gossamer.modules.json.parsing",
    "gossamer.modules.json.scanning",
    "gossamer.modules.json.selection",
    "gossamer.modules.probabilistic.bloom",
    "gossamer.modules.timeseries.chunks",
    "gossamer.modules.timeseries.samples",
    "gossamer.persistence.aof",
    "gossamer.rdb.entries",
    "gossamer.rdb.input",
    "gossamer.rdb.key_counts",
    "gossamer.rdb.lzf",
    "gossamer.rdb.measure",
    "gossamer.rdb.memory",
    "gossamer.rdb.memory_table",
    "gossamer.rdb.packed_scan",
    "gossamer.rdb.reader",
    "gossamer.rdb.summary",
    "gossamer.replication.backlog",
    "gossamer.replication.stream",
    "gossamer.server.clock",
    "gossamer.server.network.connection",
    "gossamer.server.loop",
    "gossamer.server.network.outgoing",
    "gossamer.server.network.poller",
    "gossamer.server.network.reception",
)


def compiled() -> bool:
    """True where the hot modules run as machine code, False where the same files are interpreted."""
    return limits.__file__.endswith(tuple(EXTENSION_SUFFIXES))


def mode() -> str:
    """The mode in one word, as INFO, --version and the benchmarks print it."""
    return "compiled" if compiled() else "interpreted"
