"""A backup to S3 and a restore from it, each over a link so slow that it takes five minutes or more.

The store is moto on the loopback interface. The snapshot is just over one part of a multipart upload, so a
single request lasts nearly the whole time.
"""

from __future__ import annotations

import argparse
import os
import random
import subprocess
import sys
import time

from campaigns.prerequisites import require_moto, require_servers
from support.network.links import Link
from support.servers import ServerProcess
from support.tools.object_store import s3_server

VALUES, VALUE_BYTES = 34, 1 << 20
STORE = "s3://backups/slow"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=300.0)
    seconds = parser.parse_args().seconds
    require_moto()
    require_servers("redis-server")
    values = [random.Random(number).randbytes(VALUE_BYTES) for number in range(VALUES)]
    with s3_server() as endpoint, ServerProcess("redis-server") as server, server.client() as client:
        link = Link(int(endpoint.rpartition(":")[2]), 0)
        link.bytes_per_s = int(32 * VALUE_BYTES / seconds)
        environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
        environment |= {"AWS_ACCESS_KEY_ID": "tests", "AWS_SECRET_ACCESS_KEY": "tests"}
        environment["AWS_ENDPOINT_URL"] = f"http://127.0.0.1:{link.port}"

        def run(*words: str) -> None:
            started_s = time.monotonic()
            subprocess.run([sys.executable, "-m", "gossamer", *words], env=environment, check=True)
            print(
                f"{words[0]}: {time.monotonic() - started_s:.0f} s at {link.bytes_per_s:,} bytes/s",
                flush=True,
            )

        for number, value in enumerate(values):
            client.call("SET", number, value)
        run("backup", f"127.0.0.1:{server.port}", STORE)
        client.call("FLUSHALL")
        run("restore", STORE, f"127.0.0.1:{server.port}")
        assert [client.call("GET", number).plain() for number in range(VALUES)] == values
        print("the restored data is equal")


if __name__ == "__main__":
    main()
