"""Decides what a source or destination on the command line is. Every tool that takes more than servers asks here.

Owns the kinds of location, and which words are refused as ambiguous. Reads no data. The syntax of a server's address is
in `ops/common/targets.py`.
"""

from __future__ import annotations

import enum
import os
import re
from dataclasses import dataclass
from typing import Final

from gossamer.ops.common.console import print_error
from gossamer.ops.common.file_urls import local_path
from gossamer.ops.common.targets import (
    EMBEDDED_FOLDER,
    LocationError,
    are_literal_hosts,
    is_port,
    split_target,
)
from gossamer.ops.data.aof_files import aofs_at
from gossamer.ops.stores.object_store import is_object_url
from gossamer.system.local_sockets import connect_local, is_local_socket

ADDRESS: Final = re.compile(r"(\[[0-9a-fA-F:.]+\]|[\w.-]*):\d{1,5}")
CLEAR_ADDRESS: Final = re.compile(r"(\[[0-9a-fA-F:.]+\]|[\w.-]*):\d{3,5}")  # not a name that ends in a time
SNAPSHOT_SUFFIXES: Final = (".rdb", ".gz", ".zst")
CONNECT_S: Final = 5.0
ONE_FILE: Final = "`gossamer restore SERVER FILE.rdb` writes a single file"


class Kind(enum.Enum):
    SERVER = enum.auto()  # a live system, or an embedded store that a program has open
    AOF = enum.auto()  # an append-only file: its directory, its manifest, or the single file of Redis 6
    FOLDER = enum.auto()  # a backup store, one backup, or a folder of snapshots; local or remote
    FILES = enum.auto()  # a file, an object, a pattern or standard input; it may not exist


@dataclass(frozen=True)
class Location:
    kind: Kind
    text: str  # for a SERVER, what `parse_target` accepts; otherwise a path or a remote URL


def locate(word: str) -> Location:
    """What a source is. Raises LocationError if it has two meanings."""
    path = local_path(word)
    if word == "-":
        return Location(Kind.FILES, word)
    if is_remote(path):
        is_object = is_object_url(word) and word.partition("?")[0].endswith(SNAPSHOT_SUFFIXES)
        return Location(Kind.FILES if is_object else Kind.FOLDER, word)
    if "://" in path or word.startswith("@"):
        return Location(Kind.SERVER, word)
    if not os.path.exists(path):
        return Location(Kind.SERVER if path == word and is_address(word) else Kind.FILES, path)
    if CLEAR_ADDRESS.fullmatch(word):
        raise LocationError(f"{word} is both an address and a path; write redis://{word} or ./{word}")
    if is_local_socket(path) or is_open_embedded(path):
        return Location(Kind.SERVER, os.path.abspath(path))
    if aofs_at(path):
        return Location(Kind.AOF, path)
    return Location(Kind.FOLDER if os.path.isdir(path) else Kind.FILES, path)


def locate_destination(word: str) -> Location:
    """What a restore writes to: a SERVER, or one local file. Raises LocationError for anything else."""
    path = local_path(word)
    if path.endswith(".rdb") and "://" not in path and not os.path.isdir(path):
        return Location(Kind.FILES, path)
    is_folder = os.path.isdir(path) and (
        os.path.basename(path) != path or path.startswith(".")
    )  # a bare name is a host
    is_other_file = path.endswith(SNAPSHOT_SUFFIXES) and ":" not in path
    if (is_remote(path) or is_folder or is_other_file) and not is_embedded(path):
        raise LocationError(
            f"{word}: the target must be a server or a local FILE.rdb, and comes after the source; "
            "`gossamer backup` writes to a directory or a store"
        )
    return Location(Kind.SERVER, path)


def check_store_name(word: str) -> None:
    """Raise LocationError if a server or a pipe stands in place of a store: a backup would create such a directory."""
    if word == "-" and not os.path.isdir(word):
        raise LocationError(f"a store cannot be standard output; {ONE_FILE}")
    if word.endswith(SNAPSHOT_SUFFIXES) and not is_remote(word) and not os.path.isdir(local_path(word)):
        print_error(f"warning: {word} is taken as a directory of backups; {ONE_FILE}")
    if is_port(word) and not os.path.isdir(word):
        print_error(
            f"warning: {word} is taken as a directory of backups; `gossamer restore` copies to a server"
        )
    is_named_target = word.startswith("@") and "/" not in word
    is_target = is_named_target or CLEAR_ADDRESS.fullmatch(re.split("[@,]", word)[-1])
    if is_target and not os.path.isdir(word) and "/" not in word:
        raise LocationError(f"{word} is a server, not a store; for a directory of that name, begin with ./")


def is_server(word: str) -> bool:
    return locate(word).kind is Kind.SERVER


def is_remote(word: str) -> bool:
    return is_object_url(word) or word.startswith("sftp://")


def is_address(word: str) -> bool:
    _, hosts, tail = split_target(word)
    if os.path.isdir(hosts) and not re.fullmatch(r"\d{1,2}", tail) and "@" not in word:
        return False  # a pattern or a missing file, in a folder that is named after a server
    return any(map(ADDRESS.fullmatch, hosts.split(","))) or is_bare_host(word)


def is_bare_host(word: str) -> bool:
    """Whether a word is `localhost` or an IP address, or a list of them, without a port."""
    return are_literal_hosts(word) and not any(map(ADDRESS.fullmatch, word.split(",")))


def is_embedded(path: str) -> bool:
    """Whether a directory belongs to `gossamer.open()`."""
    return os.path.isdir(os.path.join(path, EMBEDDED_FOLDER))


def is_open_embedded(path: str) -> bool:
    """Whether an embedded store's server accepts connections. If not, its AOF has every acknowledged write."""
    if not is_embedded(path):
        return False
    try:
        connect_local(os.path.abspath(os.path.join(path, EMBEDDED_FOLDER, "socket")), CONNECT_S).close()
    except OSError:
        return False
    return True
