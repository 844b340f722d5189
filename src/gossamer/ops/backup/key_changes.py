"""Compares the key of a new backup with that of the earlier ones. Each system in a store may have its own key."""

from __future__ import annotations

import os

from gossamer.ops.common.console import print_error
from gossamer.ops.common.errors import NeedsOperator
from gossamer.ops.common.targets import without_passwords
from gossamer.ops.stores.backup_records import Catalog, read_catalog
from gossamer.ops.stores.encryption import read_key
from gossamer.ops.stores.stores import Store, StoreError


class OtherKey(StoreError, NeedsOperator):
    """The system's newest encrypted backup has another key."""


def refuse_other_key(store: Store, catalog: Catalog, system: str, key: bytes | None) -> None:
    encrypted = [each for each in catalog.of_system(system) if each.encrypted]
    if key is not None and encrypted and not catalog.fits(key, encrypted[-1]):
        raise OtherKey(
            f"no backup: {store.where(encrypted[-1].name)} has another key, or its manifest was changed. "
            "Pass that backup's key in --key-file. To change the key on purpose, keep a copy of both keys, "
            "and make one backup with --new-key"
        )


def warn_of_key(store: Store, catalog: Catalog, system: str, key: bytes | None) -> None:
    """Warn if the key fits no encrypted backup of the system. For a new system, the whole store counts."""
    encrypted = [each for each in catalog.of_system(system) or catalog.backups if each.encrypted]
    if encrypted and not any(catalog.fits(key, each) for each in encrypted):
        problem = (
            "without --key-file the new one is not encrypted"
            if key is None
            else f"none with this key; it becomes the key of the new system {system}"
        )
        print_error(f"warning: {without_passwords(store.location)} has encrypted backups, but {problem}")


def rotated_key(store: Store, system: str, key: bytes | None, key_file: str) -> bytes | None:
    """The key that has replaced `key` in its file, once the system's newest encrypted backup has it too.

    Raises StoreError.
    """
    # A pipe can be read only once.
    if not os.path.isfile(key_file) or (new_key := read_key(key_file)) == key:
        return None
    catalog = read_catalog(store)
    encrypted = [each for each in catalog.of_system(system) if each.encrypted]
    return new_key if encrypted and catalog.fits(new_key, encrypted[-1]) else None
