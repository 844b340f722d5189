"""An engine with `value-compression`, whose background work runs only when a test lets time pass."""

from gossamer.base.clock import ManualClock
from gossamer.base.compat import COMPATS
from gossamer.config.config import Config
from gossamer.datatypes.lists import List
from gossamer.keyspace.compression.entries import is_compressed, own_length
from gossamer.server.assembly import assemble_engine
from support.in_process.engines import BugsKept, EngineClient


class LinesKept(BugsKept):
    def __init__(self):
        super().__init__()
        self.lines = []

    def write(self, level, text):
        self.lines.append(text)


class Compressing:
    def __init__(self, by_slot=False, compat="redis:8.8", **directives):
        self.clock = ManualClock()
        config = Config(next(each for each in COMPATS if each.name == compat))
        config.put("enable-debug-command", 1)
        directives = {"value_compression": "yes"} | directives
        config.set(
            [(name.replace("_", "-").encode(), str(value).encode()) for name, value in directives.items()]
        )
        self.log = LinesKept()
        self.engine = assemble_engine(self.clock, config, log=self.log)
        if by_slot:
            self.engine.keyspace.keep_by_slot()
        self.client = EngineClient(self.engine)
        self.db = self.engine.keyspace.databases[0]
        self.wait_ms(0)

    @property
    def compressor(self):
        return self.engine.state.compressor

    def do(self, *words):
        reply = self.client.call(*words)
        assert not reply.is_error, (words[:2], reply.raw)
        return reply.plain()

    def fill(self, prefix, value_of, count):
        for number in range(count):
            self.do("SET", f"{prefix}:{number}", value_of(number))

    def holds(self, prefix, value_of, count):
        return self.do("MGET", *[f"{prefix}:{n}" for n in range(count)]) == [*map(value_of, range(count))]

    def used(self):
        return self.engine.keyspace.used_bytes()

    def is_compressed(self, key):
        assert self.db.find(key.encode())
        return self.db.is_found_compressed()

    def wait_ms(self, ms):
        """Let time pass, with a tick of the cron every 100 ms."""
        for _ in range(ms // 100 + 1):
            self.clock.advance_ms(min(ms, 100))
            self.engine.begin_iteration()
            self.engine.state.set_time(self.clock.unix_us() // 1000)
            compression = self.engine.compression
            if compression is not None and compression.tick(self.clock.now_us(), self.used(), False):
                while compression.run_slice(self.clock, self.used()):
                    pass
            while self.engine.state.lazyfree.free_step():
                pass

    def check_totals(self):
        """Every counter equals what a walk over the entries finds."""
        waiting = 0
        for database in self.engine.keyspace.databases:
            count = saved = 0
            for key in database.keys():
                table = database.table_of(key)
                assert table.find(key)
                if is_compressed(table):
                    count += 1
                    saved += own_length(table) - table.found_length()
                elif table.at_meta & 0x1F == 0x13 and isinstance(held := table.found_object(), List):
                    saved += held.saved_bytes()
            entries = database.compressed
            assert (entries.count, sum(entries.uses), entries.saved_bytes) == (count, count, saved)
            assert [codec is not None for codec in entries.codecs] == [uses > 0 for uses in entries.uses]
            waiting += entries.waiting.bytes
        assert waiting == self.compressor.waiting.bytes
