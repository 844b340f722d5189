"""The disk and the thread behind the backlog file of a server, with their faults and much smaller limits."""

import errno

from gossamer.base.disk import Disk, ScratchFile
from gossamer.base.processes import Background
from gossamer.replication.disk_backlog import BacklogSizes

HARD_BYTES = 16 << 10
SOFT_BYTES = 4 << 10
SOFT_S = 3
BOUND_BYTES = 256 << 10
CAPACITY_BYTES = 1 << 30
BLOCKS_BYTES = 32 << 10  # the backlog's memory is freed in blocks, which are not scaled
FAULTS = (
    "create",
    "write",
    "lost write",
    "read",
    "truncate",
    "bit flip",
    "cut short",
    "full",
    "slow",
    "hang",
)


class ModelFile(ScratchFile):
    def __init__(self, disk):
        self.disk = disk
        self.data = bytearray()

    def write_at(self, position, data):
        self.disk.step("write")
        self.data += bytes(max(0, position + len(data) - len(self.data)))
        if self.disk.fault != "lost write":
            self.data[position : position + len(data)] = data

    def read_at(self, position, size):
        self.disk.step("read")
        self.disk.reads += 1
        return bytes(self.data[position : position + size])

    def truncate(self, size):
        self.disk.step("truncate")
        del self.data[size:]

    def close(self):
        self.disk.files.remove(self)


class Thread(Background):
    def __init__(self):
        self.tasks = []

    def submit(self, task):
        self.tasks.append(task)


class BacklogDisk(Disk):
    """Of one process. `work()` is a turn of its thread."""

    def __init__(self, replication, rng):
        self.rng = rng
        self.replication = replication
        self.files = []
        self.fault = ""
        self.reads = 0
        self.capacity_bytes = CAPACITY_BYTES
        self.thread = Thread()
        self.is_working = False
        disk_backlog = replication.disk_backlog
        disk_backlog.disk, disk_backlog.background = self, self.thread
        disk_backlog.sizes = BacklogSizes(HARD_BYTES, SOFT_BYTES, SOFT_S)

    def step(self, operation):
        assert self.is_working, "the event loop waits for the disk"
        if self.fault == operation:
            raise OSError(errno.EIO, "Input/output error")

    def create_scratch(self, prefix):
        self.step("create")
        self.files.append(ModelFile(self))
        return self.files[-1]

    def used_bytes(self):
        return sum(len(file.data) for file in self.files)

    def free_bytes(self):
        self.step("measure")
        return max(0, self.capacity_bytes - self.used_bytes())

    def work(self):
        tasks = self.thread.tasks
        count = {"hang": 0, "slow": int(self.rng.random() < 0.05)}.get(self.fault, self.rng.randrange(40))
        self.is_working = True
        for _ in range(min(count, len(tasks))):
            tasks.pop(0).perform()
        self.is_working = False

    def inject(self, fault):
        """It lasts until the next one. An empty name ends it."""
        self.fault = fault
        self.capacity_bytes = self.rng.randrange(2 * HARD_BYTES) if fault == "full" else CAPACITY_BYTES
        for data in [file.data for file in self.files if file.data]:
            if fault == "bit flip":
                data[self.rng.randrange(len(data))] ^= 1
            elif fault == "cut short":
                del data[self.rng.randrange(len(data)) :]

    def excess(self):
        """What exceeds its bound; empty if nothing does."""
        backlog = self.replication.replicas.stream.backlog
        if self.used_bytes() > BOUND_BYTES:
            return f"{self.used_bytes()} bytes on disk"
        if backlog is not None and backlog.length() > backlog.size_bytes + 2 * HARD_BYTES + BLOCKS_BYTES:
            return f"{backlog.length()} bytes in memory"
        return f"{len(self.thread.tasks)} tasks" if len(self.thread.tasks) > 100 else ""
