"""`gossamer pod test`: whether a release works for a client, with the Secret as it is now."""

from __future__ import annotations

import itertools
import secrets
import time
from dataclasses import replace
from typing import Final

from gossamer.base.crc16 import key_slot
from gossamer.ops.cluster.session import Stop
from gossamer.ops.common.client import Connection, Refused, Unreachable, info_fields, text_of
from gossamer.ops.common.discovery import read_cluster
from gossamer.ops.common.targets import Access, Address
from gossamer.ops.kubernetes.credentials import Credentials
from gossamer.ops.kubernetes.peers import is_in_sync
from gossamer.ops.kubernetes.release import Release, StatusLog, connect, log

RETRY_S: Final = 2.0
KEY_TTL_MS: Final = 10_000


def write_and_read(connection: Connection, slots: range | None = None) -> None:
    token = secrets.token_hex(8).encode()
    names = (b"gossamer:test:%b:%d" % (token, number) for number in itertools.count())
    key = next(name for name in names if slots is None or key_slot(name) in slots)
    connection.call("SET", key, token, "PX", KEY_TTL_MS)
    if connection.call("GET", key) != token:
        raise Stop(f"{connection.address} did not return what was written")
    connection.call("DEL", key)


def check_once(release: Release, service: Address) -> None:
    credentials = Credentials(release)
    access: Access = replace(credentials.access(), user="")
    for address in release.server_addresses() + release.sentinel_addresses():
        with connect(address, credentials.access()) as connection:
            fields = info_fields(text_of(connection.call("INFO")))
            if fields.get("role") == "slave" and not is_in_sync(fields):
                raise Stop(f"{address} is not in sync")
        for name in release.setting("users"):
            connect(address, replace(access, user=name, password=release.secret(f"USER_{name}"))).close()
    with connect(service, access) as connection:
        if release.topology != "cluster":
            write_and_read(connection)
            return
        system = read_cluster(connection)
    if system.uncovered_slots():
        raise Stop("not all slots are served")
    for primary in [shard.primary for shard in system.shards if shard.primary.slots]:
        with connect(primary.address, access) as connection:
            write_and_read(connection, range(primary.slots[0][0], primary.slots[0][1] + 1))


def run_test(release: Release, service: Address, wait_s: float) -> int:
    end_s = time.monotonic() + wait_s
    log_problem = StatusLog()
    while True:
        try:
            check_once(release, service)
        except (Unreachable, Refused, Stop) as error:
            log_problem(f"not yet: {error}")
            if time.monotonic() > end_s:
                log(f"failed after {wait_s:.0f} s")
                return 1
            time.sleep(RETRY_S)
        else:
            log(f"passed: every pod accepts the passwords, replicas are in sync, and {service} takes writes")
            return 0
