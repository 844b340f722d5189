"""Every backup job on Azure's store, against Azurite, and on Google's, against an imitation. Needs npm.

After each restore, the keys are read with plain commands and compared with the source's.
"""

import argparse
import json
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from datetime import UTC, datetime
from pathlib import Path

from campaigns.prerequisites import require_moto, require_servers
from gossamer.ops.stores.object_store import PART_BYTES
from gossamer.ops.stores.stores import open_location
from support.servers import ServerProcess, wait_until
from support.tools.cloud_emulators import ACCOUNT, CONTAINER, azurite, container_sas, google_imitation
from support.tools.data_path import AT_ONCE, at, data, do

GOSSAMER = [sys.executable, "-m", "gossamer"]
VALUE_BYTES = 1 << 20
LIMIT_S = 300
JOBS = ("check", "backup", "retention", "archive", "multipart", "wrong_container", "spellings")


def run(*words, status=0):
    done = subprocess.run([*GOSSAMER, *map(str, words)], capture_output=True, text=True, timeout=LIMIT_S)
    assert done.returncode == status, (words, done.returncode, done.stdout, done.stderr)
    return done.stdout + done.stderr if status else done.stdout


class Jobs:
    """The jobs of one source. Each step gets a store of its own below `root`."""

    def __init__(self, source, target, directory, root, chosen):
        self.chosen = chosen
        self.source, self.target, self.directory, self.root = source, target, directory, root
        self.key = ["--key-file", directory / "key"]
        self.changes = 0

    def pass_all(self, other_roots):
        for step in (getattr(Jobs, name) for name in JOBS if name != "spellings"):
            self.passes(step)
        self.passes(Jobs.spellings, other_roots)

    def passes(self, step, *arguments):
        if step.__name__ not in self.chosen:
            return
        started_s = time.monotonic()
        step(self, f"{self.root}/{step.__name__}", *arguments)
        print(f"passed  {self.root}  {step.__name__}  {time.monotonic() - started_s:.0f} s", flush=True)

    def change(self):
        """Returns the source's data afterwards."""
        number = self.changes = self.changes + 1
        do(self.source, f"SET key:{number} value EX 100000", f"DEL key:{number - 2}", f"RPUSH list {number}")
        do(self.source, "SELECT 1", "INCR counter", f"HSET hash {number} value")
        return data(self.source)

    def restored(self, *words):
        do(self.target, "FLUSHALL")
        run("restore", words[0], at(self.target), *words[1:])
        return data(self.target)

    def listed(self, store):
        return json.loads(run("backup", "list", store, "--json", "--max-age", "1h", *self.key))

    def check(self, store):
        run("backup", "check", at(self.source), store, *self.key)
        assert not open_location(store).files()

    def backup(self, store):
        expected = self.change()
        run("backup", at(self.source), store, *self.key)
        assert len(self.listed(store)) == 1
        run("backup", "verify", store, *self.key)
        assert self.restored(store, *self.key) == expected
        run("compare", store, at(self.source), *self.key)
        assert not open_location(store).claim(self.listed(store)[0]["name"])

    def retention(self, store):
        opened, states = open_location(store), []
        opened.put("20200101-000000/stream/shard-0/left", b"by a killed run")
        for _ in range(3):
            states.append(self.change())
            run("backup", at(self.source), store, "--keep", "last=2", *self.key)
        older, newer = (each["name"] for each in self.listed(store))
        assert opened.folders() == [older, newer]
        assert self.restored(f"{store}/{older}", *self.key) == states[1]
        run("backup", "prune", store, "--keep", "last=1", *self.key)
        assert opened.folders() == [newer] and self.restored(store, *self.key) == states[2]

    def archive(self, store):
        log = self.directory / "follow.log"
        with log.open("w") as output:
            words = ["backup", "follow", at(self.source), store, "--every", "1s", *self.key]
            archiver = subprocess.Popen([*GOSSAMER, *words], stdout=output, stderr=output)
        try:
            wait_until(lambda: "is complete" in log.read_text() or archiver.poll() is not None, LIMIT_S)
            earlier = self.change()
            time.sleep(3)
            moment = datetime.now(UTC).isoformat(timespec="milliseconds")
            time.sleep(3)
            latest = self.change()
            archiver.send_signal(signal.SIGTERM)
            assert archiver.wait(LIMIT_S) == 0 and "warning" not in log.read_text(), log.read_text()
        finally:
            archiver.kill()
        run("backup", "verify", store, *self.key)
        assert self.restored(store, "--to", moment, *self.key) == earlier
        assert self.restored(store, "--to", "latest", *self.key) == latest

    def multipart(self, store):
        keys = [f"large:{number}" for number in range(PART_BYTES // VALUE_BYTES + 2)]
        for key in keys:
            do(self.source, ["SET", key, random.Random(key).randbytes(VALUE_BYTES)])
        run("backup", at(self.source), store, *self.key)
        assert max(open_location(store).files().values()) > PART_BYTES
        assert self.restored(store, *self.key) == data(self.source)
        do(self.source, ["DEL", *keys])

    def spellings(self, store, other_roots):
        """Each address of the same place reads a store, and a single file."""
        expected, file = self.change(), self.directory / "single.rdb"
        run("backup", at(self.source), f"{store}/store")
        file.unlink(missing_ok=True)
        run("restore", at(self.source), file)
        open_location(store).put("single.rdb", file.read_bytes())
        for root in [self.root, *other_roots]:
            for name in ("store", "single.rdb"):
                assert self.restored(f"{store}/{name}".replace(self.root, root)) == expected
            assert "list" in run("rdb", "-c", "justkeys", f"{store}/store".replace(self.root, root)).split()

    def wrong_container(self, store):
        """It must not look like a store without backups."""
        mistyped = store.replace(CONTAINER, "absent")
        do(self.target, "FLUSHALL")
        for words in (
            ["backup", "list", mistyped, "--json"],
            ["restore", mistyped, at(self.target), "--if-backup-exists"],
            ["restore", f"{mistyped}/single.rdb", at(self.target), "--if-backup-exists"],
        ):
            output = run(*words, status=1)
            assert "ContainerNotFound" in output or "NoSuchBucket" in output, output


def try_azure(source, target, directory, chosen):
    jobs = Jobs(source, target, directory, f"az://{ACCOUNT}/{CONTAINER}", chosen)
    hosts = [f"{ACCOUNT}.{service}.core.windows.net" for service in ("blob", "dfs")]
    roots = [*(f"https://{host}/{CONTAINER}" for host in hosts), f"abfss://{CONTAINER}@{hosts[1]}"]
    with azurite(directory) as environment:
        os.environ.update(environment)
        jobs.pass_all(roots)
        jobs.root = roots[0]
        jobs.passes(Jobs.wrong_container)
        os.environ["AZURE_STORAGE_SAS_KEY"] = container_sas()
        del os.environ["AZURE_STORAGE_ACCOUNT_KEY"]
        jobs.root = f"{roots[0]}/sas"
        for step in (Jobs.check, Jobs.backup):
            jobs.passes(step)


def try_google(source, target, directory, chosen):
    require_moto()
    with google_imitation(directory) as environment:
        os.environ.update(environment)
        Jobs(source, target, directory, f"gs://{CONTAINER}", chosen).pass_all([])


def main():
    providers = {"azure": try_azure, "google": try_google}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", choices=providers)
    parser.add_argument("--jobs", nargs="+", choices=JOBS, default=JOBS)
    wanted = parser.parse_args()
    require_servers("redis-server")
    for name in [
        name for name in os.environ if name.startswith(("AWS_", "AZURE_", "GOOGLE_", "SERVICE_ACCOUNT"))
    ]:
        del os.environ[name]
    for name in [wanted.only] if wanted.only else providers:
        with (
            tempfile.TemporaryDirectory(prefix="cloud-stores-") as directory,
            ServerProcess("redis-server", AT_ONCE) as source,
            ServerProcess("redis-server") as target,
        ):
            os.environ["XDG_STATE_HOME"] = directory
            Path(directory, "key").write_text("ab" * 32)
            providers[name](source, target, Path(directory), wanted.jobs)
    print("every job passed, and the restored data is equal")


if __name__ == "__main__":
    main()
