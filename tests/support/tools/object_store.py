"""Object stores that speak S3, as processes with one bucket named backups: moto, and SeaweedFS.

moto starts quickly and accepts any signature. SeaweedFS is a real store, which checks credentials.
Both listen on loopback only. `use_s3` points the tools at one.
"""

from __future__ import annotations

import json
import socket
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib.util import find_spec
from pathlib import Path

import pytest

from support.servers import ServerAbsent, free_port, peers_directory, wait_until

START_TIMEOUT_S = 120.0
CREDENTIALS = {"AWS_ACCESS_KEY_ID": "tests", "AWS_SECRET_ACCESS_KEY": "tests", "AWS_REGION": "us-east-1"}


def answers(port: int) -> bool:
    """Whether anything listens there."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def use_s3(monkeypatch: pytest.MonkeyPatch, endpoint: str) -> None:
    pytest.importorskip("obstore", reason="obstore is not installed")
    for name, value in {**CREDENTIALS, "AWS_ENDPOINT_URL": endpoint}.items():
        monkeypatch.setenv(name, value)


@contextmanager
def s3_server() -> Iterator[str]:
    """The address of moto's endpoint. Skips the test where moto is not installed."""
    if not (find_spec("moto") and find_spec("flask")):  # importing them takes a second
        pytest.skip("moto[server] is not installed")
    port = free_port()
    command = [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", str(port)]
    process = subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    try:
        wait_until(lambda: answers(port), START_TIMEOUT_S, "the object store")
        request = urllib.request.Request(f"http://127.0.0.1:{port}/backups", method="PUT")
        urllib.request.urlopen(request).close()
        yield f"http://127.0.0.1:{port}"
    finally:
        process.kill()
        process.wait()


@contextmanager
def seaweedfs_server() -> Iterator[str]:
    """The address of SeaweedFS's S3 endpoint. Skips the test where `make peers` has not installed it."""
    program = peers_directory() / "seaweedfs" / "bin" / "weed"
    if not program.exists():
        raise ServerAbsent("seaweedfs")
    pytest.importorskip("obstore", reason="obstore is not installed")
    with tempfile.TemporaryDirectory(prefix="seaweedfs-") as directory:
        identity = {
            "name": "tests",
            "credentials": [{"accessKey": "tests", "secretKey": "tests"}],
            "actions": ["Read", "Write", "List"],  # for an Admin, it would create mistyped buckets
        }
        Path(directory, "s3.json").write_text(json.dumps({"identities": [identity]}))
        ports = {part: free_port() for part in ("master", "volume", "filer", "s3")}  # gRPC: 10,000 higher
        spare_port = free_port()
        options = {
            "dir": directory, "ip": "127.0.0.1", "ip.bind": "127.0.0.1", "s3.ip.bind": "127.0.0.1",
            "master.telemetry": "false", "master.volumeSizeLimitMB": 256, "master.raftHashicorp": "true",
            # With the default port, the master redirects its clients to itself, and may then spin for ever.
            "master.port.grpc": spare_port + 10_000,
            "volume.max": 16, "volume.minFreeSpace": "100MiB",
            "s3": "true", "s3.config": "s3.json", "s3.port.iceberg": 0,
            "s3.localSocket": f"{directory}/s3.sock", "filer.localSocket": f"{directory}/filer.sock",
            **{f"{part}.port": port for part, port in ports.items()},
        }  # fmt: skip
        command = [program, "server", *(f"-{name}={value}" for name, value in options.items())]
        log = Path(directory, "log")
        with log.open("wb") as output:
            environment = {"HOME": directory, "TMPDIR": directory}  # no credentials or settings of the user
            process = subprocess.Popen(command, cwd=directory, env=environment, stdout=output, stderr=output)

        def is_ready() -> bool:
            assert process.poll() is None, log.read_text(errors="replace")[-4000:]
            with suppress(OSError):  # writes fail until the volume server has joined the master
                with urllib.request.urlopen(
                    f"http://127.0.0.1:{ports['master']}/dir/status", timeout=5
                ) as reply:
                    return answers(ports["s3"]) and f":{ports['volume']}".encode() in reply.read()
            return False

        try:
            wait_until(is_ready, START_TIMEOUT_S, "SeaweedFS", 0.1)
            bucket = f"http://127.0.0.1:{ports['filer']}/buckets/backups/"  # a directory of the filer
            urllib.request.urlopen(urllib.request.Request(bucket, method="POST")).close()
            yield f"http://127.0.0.1:{ports['s3']}"
        finally:
            process.kill()
            process.wait()
            for port in (*ports.values(), spare_port):  # their place cannot be configured
                for path in Path("/tmp").glob(f"seaweedfs-*-grpc-{port + 10_000}.sock"):
                    path.unlink(missing_ok=True)
