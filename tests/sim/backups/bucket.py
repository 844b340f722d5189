"""An S3 bucket in place of the library obstore, so that all of ops/stores/ runs. It also records each backup's history.

An operation is one HTTP request, after the library's own quick retries. Errors have the library's classes and texts.
"""

import json
import math
from dataclasses import dataclass
from types import SimpleNamespace

from obstore import exceptions

from gossamer.ops.stores.backup_records import is_authentic
from sim.tools.scheduler import never

LATENCY_S = 0.001
OUTAGE_S = 8
FAULTS = {
    "fail": "the operation fails once, and can be repeated",
    "refuse": "the operation is refused once",
    "outage": "it and all others fail for longer than the tool retries",
    "lose-reply": "it is executed, and the connection breaks",
    "last": "it is executed, and the tool is killed",
}
PERMISSIONS = {"LIST": "list", "GET": "read", "READ": "read", "DELETE": "delete"}  # all others: write
REQUEST = "Error performing {} http://127.0.0.1:9/backups/{} in 1ms - "


def status_error(kind, verb, path, status, code):
    body = f"<Error><Code>{code}</Code><Message>{status[4:]}</Message></Error>"
    reply = f"Server returned non-2xx status code: {status}: {body}"
    return kind(f"Generic S3 error: {REQUEST.format(verb, path)}{reply}")


def lost_connection(verb, path):
    return exceptions.GenericError(
        f"Generic S3 error: {REQUEST.format(verb, path)}HTTP error: error sending request"
        "\n\nDebug source:\nHttpError { kind: Interrupted }"
    )


@dataclass
class Record:
    """What is true of one folder, whatever the tools say. The times are true ones, in seconds."""

    name: str
    maker: object  # the run of the tool
    begun_s: float
    ended_s: float = 0  # when the manifest was stored
    live_s: float = 0  # when the first checkpoint was stored
    latest_s: float = 0  # and the last one
    manifest: dict | None = None  # None before it is stored, and after it is deleted
    key: str = ""  # the one that authenticates the manifest
    is_damaged: bool = False  # a snapshot is
    archive_damage: str = ""  # "segment": one is missing; "expired": any files may be

    @property
    def is_good(self):
        if self.manifest is None or self.is_damaged or self.manifest.get("stale"):
            return False
        return self.manifest["method"] != "replay" or self.live_s > 0


class Bucket:
    """Has the methods of `obstore.store.S3Store` that the tools use. Only runs on a machine meet faults."""

    def __init__(self, world):
        self.world = world
        self.objects = {}  # by path
        self.paths = {}  # by folder, as the keys of a dictionary
        self.records = {}  # by folder, the oldest first
        self.keys = []  # all that were ever created
        self.denied = set()  # of PERMISSIONS
        self.outage_until_s = 0
        self.corrupts_next_snapshot = False
        self.choose_fault = lambda run, operation: None  # returns one of FAULTS
        self.before_removal = lambda record: None
        self.on_fault = lambda: None
        self.used_s, self.operations = -math.inf, 0

    def from_url(self, url, **settings):
        return self

    def perform(self, verb, path, action):
        world, run = self.world, self.world.scheduler.current.process
        if not getattr(run, "machine", None):
            return action()
        self.operations += 1
        if verb not in ("GET", "READ", "LIST") or self.operations % 8 == 0:  # each wait costs CPU time
            world.sleep(LATENCY_S)
        self.used_s = world.now()
        if fault := self.choose_fault(run, f"{verb} {path}"):
            world.note(f"!! {fault}: {verb} {path}")
            self.on_fault()
        if fault == "outage":
            self.outage_until_s = world.monotonic() + OUTAGE_S
        if fault == "fail" or world.monotonic() < self.outage_until_s:
            raise status_error(exceptions.GenericError, verb, path, "503 Service Unavailable", "SlowDown")
        if fault == "refuse" or PERMISSIONS.get(verb, "write") in self.denied:
            raise status_error(exceptions.PermissionDeniedError, verb, path, "403 Forbidden", "AccessDenied")
        try:
            return action()
        finally:
            if fault == "last":
                run.kill()
                world.scheduler.wait(never)
            if fault == "lose-reply":
                raise lost_connection(verb, path)

    def put(self, path, data, mode="overwrite", chunk_size=0, **options):
        if not chunk_size:
            return self.perform("PUT", path, lambda: self.create(path, bytes(data), mode))
        parts = []
        self.perform_patiently("BEGIN-UPLOAD", path, lambda: None)
        for part in data:
            self.perform_patiently("PART", path, lambda: None)
            parts.append(part)
        return self.perform_patiently("END-UPLOAD", path, lambda: self.create(path, b"".join(parts), mode))

    def perform_patiently(self, verb, path, action):
        """In an upload of several parts, the library itself retries for the tool's retry period."""
        try:
            return self.perform(verb, path, action)
        except exceptions.GenericError:
            self.world.sleep(self.world.retry_s)
            return self.perform(verb, path, action)

    def get(self, path, options):
        def find():
            if path not in self.objects:
                raise status_error(FileNotFoundError, "GET", path, "404 Not Found", "NoSuchKey")
            if options.get("if_match", self.objects[path]) != self.objects[path]:
                kind = exceptions.PreconditionError
                raise status_error(kind, "GET", path, "412 Precondition Failed", "PreconditionFailed")
            return self.objects[path]

        def stream(min_chunk_size):
            first = options.get("range", {}).get("offset", 0)
            for start in range(first, len(data), min_chunk_size):
                if start > first and not path.endswith(".json"):
                    self.perform("READ", path, lambda: None)
                yield data[start : start + min_chunk_size]

        data = self.perform("GET", path, find)
        if path.endswith(".json"):  # a real read is larger than any manifest
            rest = data[options.get("range", {}).get("offset", 0) :]
            return SimpleNamespace(meta={"size": len(data), "e_tag": data}, stream=lambda **_: [rest])
        return SimpleNamespace(meta={"size": len(data), "e_tag": data}, stream=stream)

    def list(self, prefix):
        def entries():
            return [[{"path": path, "size": len(self.objects[path])} for path in self.below(prefix)]]

        return self.perform("LIST", prefix, entries)

    def list_with_delimiter(self, prefix):
        def folders():
            start = prefix.rstrip("/") + "/"
            if start.count("/") == 1:
                return {"common_prefixes": [start + name for name in self.folders()]}
            names = [path.removeprefix(start).partition("/") for path in self.below(start)]
            return {"common_prefixes": sorted({start + name for name, slash, _ in names if slash})}

        return self.perform("LIST", prefix, folders)

    def delete(self, path):
        def remove():
            record, file = self.locate(path)
            if file == "manifest.json" and record.manifest:
                self.before_removal(record)
            self.remove(path)

        self.perform("DELETE", path, remove)

    # -- without a request: paths are ROOT/FOLDER/FILE ------------------------------------------------------

    def below(self, prefix):
        prefix = prefix.rstrip("/") + "/"
        paths = self.paths.get(prefix.split("/")[1], ()) if prefix.count("/") > 1 else self.objects
        return [path for path in paths if path.startswith(prefix)]

    def folders(self):
        return sorted(self.paths)

    def files_of(self, name):
        return [*self.paths.get(name, ())]

    def locate(self, path):
        _, folder, file = [*path.split("/", 2), ""][:3]
        return self.records.get(folder), file

    def backups(self):
        return [record for record in self.records.values() if record.manifest]

    def create(self, path, data, mode):
        if mode == "create" and path in self.objects:
            kind = exceptions.AlreadyExistsError
            raise status_error(kind, "PUT", path, "412 Precondition Failed", "PreconditionFailed")
        self.objects[path], now_s = data, self.world.unix_time()
        (record, file), name = self.locate(path), path.split("/")[1]
        if file:
            self.paths.setdefault(name, {})[path] = None
        if file == "begun":
            self.records.pop(name, None)
            self.records[name] = Record(name, self.world.scheduler.current.process, now_s)
        elif file == "manifest.json":
            record.manifest, record.ended_s = json.loads(data), now_s
            (record.key,) = [key for key in self.keys if is_authentic(data, bytes.fromhex(key))]
        elif "/checkpoint-" in file:
            record.live_s, record.latest_s = record.live_s or now_s, now_s
        elif file.startswith("shard-") and self.corrupts_next_snapshot:
            self.corrupts_next_snapshot = False
            self.corrupt(path)

    def corrupt(self, path):
        """Change the last byte, which only a complete read can notice."""
        self.world.note(f"!! corrupted: {path}")
        self.objects[path] = self.objects[path][:-1] + bytes([self.objects[path][-1] ^ 1])
        self.locate(path)[0].is_damaged = True
        self.on_fault()

    def remove(self, path):
        (record, file), name = self.locate(path), path.split("/")[1]
        if self.objects.pop(path, None) is not None and file:
            del self.paths[name][path]
            if not self.paths[name]:
                del self.paths[name]
        if file == "manifest.json":
            record.manifest = None
