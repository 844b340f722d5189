"""Computes readings from samples, for all outputs: rates, hit rates, lag, the columns of redis-stat.

A sample is the servers' raw answers at one moment; a reading is everything that is shown about that moment.

Owns every calculation of the monitor except the alerts (`alerts.py`). Samples may come from live servers or
from a recording. Must not know where a reading is shown.

Totals: work and memory are summed over all servers. Keys are summed only over primaries, since replicas hold
the same keys; a replica counts if no primary of its shard is seen.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import Final

from gossamer.ops.common.advice import PLAIN_PRINTER, CommandPrinter
from gossamer.ops.common.amounts import number_of
from gossamer.ops.common.memory_sizes import UNCOMPRESSED, uncompressed_memory
from gossamer.ops.diagnosis.causes import Cause
from gossamer.ops.diagnosis.evaluator import Evaluator
from gossamer.ops.diagnosis.finding import NOTICE, Finding
from gossamer.ops.diagnosis.plan import Plan, plans_of
from gossamer.ops.sampling.all_probes import PROBES
from gossamer.ops.sampling.command_costs import CommandCost, costliest, costs_between, mean_time
from gossamer.ops.sampling.rows import Number, Row, lag_of, quorum_text, state_of, total
from gossamer.ops.sampling.samples import (
    OWN,
    PRIMARY,
    REPLICA,
    SENTINEL,
    NodeSample,
    Sample,
    by_shard,
    version_of,
)
from gossamer.ops.sampling.setting_changes import is_slow_log_off
from gossamer.ops.sampling.slow_groups import SlowLogReader, SlowNews
from gossamer.ops.sampling.slow_log import SLOW_LOG


@dataclass
class KeyRow:
    """A big or hot key, or a hot slot. Its name is printable text."""

    name: str
    kind: str
    number: float  # bytes, the LFU counter, or microseconds
    address: str
    database: int


@dataclass
class KeyFindings:
    """What `key_samples.py` has found so far."""

    biggest: list[KeyRow] = field(default_factory=list)
    hottest: list[KeyRow] = field(default_factory=list)
    heat_unit: str = "uses"
    looked_at: int = 0
    note: str = ""
    heat_note: str = ""  # why there are no hot keys, or why their order is uncertain


@dataclass
class Reading:
    """Everything that can be shown about one moment."""

    sample: Sample  # the sample that this reading was made from
    rows: list[Row]
    columns: dict[str, Number]  # the columns of redis-stat, by its names, over all servers
    alerts: list[Finding]
    commands: list[CommandCost]
    keys: KeyFindings | None = None  # only if keys are sampled
    slow: list[SlowNews] = field(default_factory=list)
    printer: CommandPrinter = PLAIN_PRINTER  # for the commands of its alerts

    @property
    def plans(self) -> list[Plan]:
        return plans_of(self.sample, self.alerts, self.printer)

    @property
    def causes(self) -> list[Cause]:
        """Those of all plans, and the notices, in the order of the alerts."""
        planned = {id(cause.finding): cause for plan in self.plans for cause in plan.causes}
        shown = (alert for alert in self.alerts if id(alert) in planned or alert.severity == NOTICE)
        return [planned.get(id(alert)) or Cause(alert) for alert in shown]

    @property
    def unchecked(self) -> str:
        """A sentence about what the servers do not tell; empty if they tell everything."""
        refusing = Counter(
            subject
            for node in self.sample.nodes
            for subject in {probe.subject for probe in PROBES if probe.refusal(node)}
        )
        refusing.update(SLOW_LOG.subject for node in self.sample.nodes if is_slow_log_off(node))
        parts = [f"{subject} on {number_of(count, 'server')}" for subject, count in sorted(refusing.items())]
        return f"Not checked, because it is refused or turned off: {'; '.join(parts)}." if parts else ""


# Name of a column in redis-stat -> field of INFO.
GAUGES: Final = {
    "cl": "connected_clients",
    "bcl": "blocked_clients",
    "mem": "used_memory",
    "rss": "used_memory_rss",
    "cmd": "total_commands_processed",
    "exp": "expired_keys",
    "evt": "evicted_keys",
    "hit": "keyspace_hits",
    "mis": "keyspace_misses",
    "aofcs": "aof_current_size",
    "aofbs": "aof_base_size",
    "chsv": "rdb_changes_since_last_save",
    "psch": "pubsub_channels",
    "psp": "pubsub_patterns",
}
RATES: Final = {
    "cmd/s": "total_commands_processed",
    "exp/s": "expired_keys",
    "evt/s": "evicted_keys",
    "hit/s": "keyspace_hits",
    "mis/s": "keyspace_misses",
    "rej/s": "rejected_connections",
    "in/s": "total_net_input_bytes",  # these two are our additions
    "out/s": "total_net_output_bytes",
}
CPU: Final = {"us": "used_cpu_user", "sy": "used_cpu_sys"}
COLUMNS: Final = tuple("time us sy cl bcl mem rss keys cmd/s exp/s evt/s hit%/s hit/s mis/s aofcs".split())
VERBOSE_COLUMNS: Final = tuple(
    "time us sy cl bcl rej/s mem rss frag keys cmd/s cmd exp/s exp evt/s evt hit%/s hit/s hit mis/s mis aofcs aofbs "
    "chsv psch psp".split()
)
EVICTED_MISSES: Final = "keyspace_misses_evicted"
EVICTED_MISS_COLUMN: Final = "mis-evt%"  # exists only while a server reports that field
BACKLOG_DISK: Final = "repl_backlog_disk_bytes"
BACKLOG_DISK_COLUMN: Final = "repl-disk"  # exists only while a server uses that space
UNCOMPRESSED_COLUMN: Final = "uncompr"  # exists only while a server reports that size
OWN_ERRORS: Final = OWN + "errorstat_"
SLOWEST_S: Final = 10.0
REDIRECTIONS: Final = ("errorstat_MOVED", "errorstat_ASK", "errorstat_REDIRECT")
BYTES: Final = frozenset(("mem", "rss", "aofcs", "aofbs", BACKLOG_DISK_COLUMN, UNCOMPRESSED_COLUMN))


class Readings:
    """Makes a reading from each sample. Samples must come in the order of time."""

    def __init__(self, printer: CommandPrinter = PLAIN_PRINTER) -> None:
        self.printer = printer
        self.before: dict[str, NodeSample] = {}
        self.elapsed: dict[str, float] = {}  # by address: the time since the answer in `before`
        self.evaluator = Evaluator()
        self.slow_log_reader = SlowLogReader()
        self.slowest: dict[str, list[tuple[float, int]]] = {}  # by address: times and durations

    def add_sample(self, sample: Sample) -> Reading:
        self.elapsed = {node.address: self.elapsed_s(node) for node in sample.nodes}
        rows = [self.row(node, sample) for node in sample.nodes]
        slow = self.slow_log_reader.add(sample)
        costs: list[CommandCost] = []
        for node, row in zip(sample.nodes, rows, strict=True):
            if elapsed_s := self.elapsed[node.address]:
                costs += (own := list(costs_between(self.before[node.address], node, elapsed_s)))
                row.timed_calls, row.latency_us = mean_time(own)
            row.slowest_us = self.slowest_us(node, slow.get(node.address))
        alerts = self.evaluator.evaluate(sample)
        reading = Reading(
            sample,
            rows,
            self.columns(sample),
            alerts,
            costliest(costs),
            slow=[*slow.values()],
            printer=self.printer,
        )
        self.slowest = {each.address: self.slowest.get(each.address, []) for each in sample.nodes}
        self.before = {
            node.address: node if node.fields else self.before[node.address]
            for node in sample.nodes
            if node.fields or node.address in self.before
        }
        return reading

    def slowest_us(self, node: NodeSample, news: SlowNews | None) -> Number:
        """The longest entry that the slow log has gained within SLOWEST_S, since it is not read for every sample."""
        if news is None or news.is_first or is_slow_log_off(node):
            return None
        recent = [each for each in self.slowest.get(node.address, []) if 0 <= node.at - each[0] < SLOWEST_S]
        if news.entries:
            recent.append((node.at, max(entry.duration_us for entry in news.entries)))
        self.slowest[node.address] = recent
        return max((duration_us for _, duration_us in recent), default=0)

    def elapsed_s(self, node: NodeSample) -> float:
        """The time since a server's last answer; 0 for the first sample and after a restart of the server."""
        before = self.before.get(node.address)
        if before is None or not node.fields or node.info.has_restarted_since(before.info):
            return 0.0
        return max(0.0, seconds_between(before, node))

    def rate(self, node: NodeSample, name: str) -> Number:
        """The growth of a counter per second; None without an earlier answer to compare with."""
        if not (elapsed_s := self.elapsed[node.address]):
            return None
        before = self.before[node.address]
        if not (growth := node.growth_since(before, name)):
            return growth
        # Subtract the monitor's own key-sampling requests. It counts them from its first one on.
        own = max(0.0, (node.number(OWN + name) or 0.0) - (before.number(OWN + name) or 0.0))
        return max(0.0, growth - own) / elapsed_s

    def error_rate(self, node: NodeSample) -> Number:
        """Error replies per second."""
        if not (rate := self.rate(node, "total_error_replies")):
            return rate
        now, before = map(harmless_errors, (node, self.before[node.address]))
        return max(0.0, rate - max(0.0, now - before) / self.elapsed[node.address])

    def evicted_miss_percent(self, nodes: list[NodeSample]) -> Number:
        """The share of the misses that were for recently evicted keys, on those of the servers that tell."""
        nodes = [node for node in nodes if self.rate(node, EVICTED_MISSES) is not None]
        evicted = total(self.rate(node, EVICTED_MISSES) for node in nodes)
        misses = total(self.rate(node, "keyspace_misses") for node in nodes)
        return min(100.0, 100 * evicted / misses) if misses and evicted is not None else None

    def columns(self, sample: Sample) -> dict[str, Number]:
        """The columns of redis-stat over all servers that hold data."""
        nodes = [node for node in sample.nodes if node.fields and node.role != SENTINEL]

        def total_rate(name: str) -> Number:
            return total(self.rate(node, name) for node in nodes if self.elapsed[node.address])

        columns: dict[str, Number] = {"time": sample.at}
        for label, name in GAUGES.items():
            columns[label] = total(gauge(node, name) for node in nodes)
        for label, name in RATES.items():
            columns[label] = total_rate(name)
        for label, name in CPU.items():
            seconds = total_rate(name)
            columns[label] = None if seconds is None else round(seconds * 100)
        columns["keys"] = total(map(keys_of, holders(nodes)))
        columns["hit%/s"] = percent(columns["hit/s"], columns["mis/s"])
        columns |= self.optional_columns(nodes)
        columns["frag"] = fragmentation_of(nodes)
        return columns

    def optional_columns(self, nodes: list[NodeSample]) -> dict[str, Number]:
        """The columns that exist only while a server has something to report in them."""
        columns: dict[str, Number] = {}
        if reporting := [node for node in nodes if EVICTED_MISSES in node.fields]:
            columns[EVICTED_MISS_COLUMN] = self.evicted_miss_percent(reporting)
        if disk_bytes := total(node.number(BACKLOG_DISK) or 0 for node in nodes):
            columns[BACKLOG_DISK_COLUMN] = disk_bytes
        if any(UNCOMPRESSED in node.fields for node in nodes):
            columns[UNCOMPRESSED_COLUMN] = total(uncompressed_memory(node.info) for node in nodes)
        return columns

    def row(self, node: NodeSample, sample: Sample) -> Row:
        row = Row(node.address, node.system, node.shard, node.role, state_of(node), problem=node.problem)
        row.slots = " ".join(str(a) if a == b else f"{a}-{b}" for a, b in node.slots)
        row.slot_count = sum(b - a + 1 for a, b in node.slots)
        if not node.fields:
            return row
        row.version = version_of(node)
        row.uptime_s = node.number("uptime_in_seconds")
        row.commands = self.rate(node, "total_commands_processed")
        row.hits = self.rate(node, "keyspace_hits")
        row.misses = self.rate(node, "keyspace_misses")
        row.hit_percent = percent(row.hits, row.misses)
        row.evicted_misses = self.rate(node, EVICTED_MISSES)
        row.evicted_miss_percent = self.evicted_miss_percent([node])
        row.backlog_disk_bytes = node.number(BACKLOG_DISK)
        row.expired = self.rate(node, "expired_keys")
        row.evicted = self.rate(node, "evicted_keys")
        row.input_bytes = self.rate(node, "total_net_input_bytes")
        row.output_bytes = self.rate(node, "total_net_output_bytes")
        user, system = self.rate(node, "used_cpu_user"), self.rate(node, "used_cpu_sys")
        row.cpu_percent = None if user is None or system is None else (user + system) * 100
        row.network_bytes = total((row.input_bytes, row.output_bytes))
        row.errors = self.error_rate(node)
        row.memory_bytes = node.number("used_memory")
        row.uncompressed_bytes = node.number(UNCOMPRESSED)
        row.max_memory_bytes = node.number("maxmemory")
        row.resident_bytes = node.number("used_memory_rss")
        row.clients = node.number("connected_clients")
        row.blocked = node.number("blocked_clients")
        row.keys = keys_of(node)
        row.answer_ms = node.answer_ms
        row.quorum = quorum_text(node.status.quorum)
        if node.role == REPLICA:
            row.lag_bytes = lag_of(node, sample)
            lag_s = node.number("master_last_io_seconds_ago")
            row.lag_s = None if lag_s is None else max(0.0, lag_s)
        return row


def fragmentation_of(nodes: list[NodeSample]) -> Number:
    """The mean of the servers' fragmentation ratios, weighted by their memory."""
    sizes = [(node.number("mem_fragmentation_ratio"), node.number("used_memory")) for node in nodes]
    weighted = total(None if ratio is None or used is None else ratio * used for ratio, used in sizes)
    used_bytes = total(used for _, used in sizes)
    return round(weighted / used_bytes, 2) if used_bytes and weighted is not None else None


def harmless_errors(node: NodeSample) -> float:
    """Redirections, which are how clients find a key, and the refusals of our own requests."""
    redirections = (node.info.parts(name).number("count") for name in REDIRECTIONS if name in node.fields)
    own = (node.number(name) for name in node.fields if name.startswith(OWN_ERRORS))
    return sum(filter(None, (*redirections, *own)))


def gauge(node: NodeSample, name: str) -> Number:
    """A server reports the sizes of its AOF only while it has one."""
    return 0.0 if name.startswith("aof_") and node.number("aof_enabled") == 0 else node.number(name)


def keys_of(node: NodeSample) -> Number:
    count = node.info.known_key_count()
    return None if count is None else float(count)


def seconds_between(before: NodeSample, node: NodeSample) -> float:
    """The time between two answers of a server, by the server's own clock if it reports one.

    Our clock could give wrong rates: it may be changed, or a busy machine may read an answer late.
    """
    elapsed_us = node.growth_since(before, "server_time_usec")
    return node.at - before.at if elapsed_us is None else elapsed_us / 1e6


def percent(part: Number, rest: Number) -> Number:
    """The share of `part` in the sum of both, in percent; None if both are 0."""
    return part / (part + rest) * 100 if part is not None and rest is not None and part + rest > 0 else None


def holders(nodes: list[NodeSample]) -> list[NodeSample]:
    """The servers whose keys count: the primaries of each shard, or one replica if no primary is seen."""
    return [
        holder
        for members in by_shard(nodes).values()
        for holder in ([node for node in members if node.role == PRIMARY] or members[:1])
    ]
