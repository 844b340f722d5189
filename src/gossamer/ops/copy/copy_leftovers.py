"""Finds the function libraries, indexes, aliases and dictionaries that an interrupted live copy has left in its target.

The first run records in its marker which ones the target had of its own. A restart takes all others for copied, so
they are removed if the source has dropped them meanwhile.
"""

from __future__ import annotations

import json
from contextlib import suppress

from gossamer.ops.common.client import unless_denied
from gossamer.ops.copy.copied_definitions import ALIASING, CREATING, names_in
from gossamer.ops.copy.copy_job import CopyJob
from gossamer.ops.copy.mirror import Mirror
from gossamer.ops.data.dataset import key_text, library_name
from gossamer.ops.data.router import Router
from gossamer.ops.data.server_info import libraries_of, search_indexes_of
from gossamer.ops.data.surplus import held_definitions


def library_names(router: Router) -> set[bytes]:
    return {library_name(code) for codes in router.on_primaries(libraries_of).values() for code in codes}


def index_names(router: Router) -> set[bytes]:
    return {name for names in router.on_primaries(search_indexes_of).values() for name in names}


def copies_definitions(job: CopyJob) -> bool:
    return job.scope.covers_db(0) and job.scope.target_db(0) == 0


def held_names(job: CopyJob) -> dict[str, set[bytes]]:
    """The target's names by kind, without kinds that cannot be listed or that others may create during the copy."""
    found: dict[str, set[bytes]] = {}
    if job.scope.is_whole():
        with unless_denied():
            found["libraries"] = library_names(job.writing)
    if copies_definitions(job) and not job.scope.patterns:
        with unless_denied():
            definitions = held_definitions(job.writing, job.progress, job.print_line)
            commands = [argv for each in definitions.values() for argv in each]
            found["indexes"] = names_in(commands, *CREATING)
            found["aliases"] = names_in(commands, *ALIASING)
            found["dictionaries"] = names_in(commands, b"FT.DICTADD")
    return found


def own_names_record(job: CopyJob) -> bytes:
    return json.dumps(
        {kind: sorted(name.hex() for name in names) for kind, names in held_names(job).items()}
    ).encode()


def adopt_leftovers(mirror: Mirror, record: bytes) -> None:
    """Tell a restarted copy what its earlier runs have copied. Where that is unknown, list what may be left over."""
    job, definitions = mirror.job, mirror.applier.definitions
    own: dict[str, set[bytes]] = {}
    with suppress(ValueError, TypeError, AttributeError):  # earlier releases wrote no record
        own = {kind: set(map(bytes.fromhex, names)) for kind, names in json.loads(record).items()}
    copied = (
        {kind: names - own[kind] for kind, names in held_names(job).items() if kind in own} if own else {}
    )
    mirror.libraries = copied.get("libraries", set())
    mirror.applier.has_new_libraries |= bool(mirror.libraries)
    definitions.indexes = copied.get("indexes", set())
    definitions.aliases = copied.get("aliases", set())
    definitions.dictionaries = copied.get("dictionaries", set())
    for kind, names_of, is_copied in (
        ("libraries", library_names, job.scope.is_whole()),
        ("indexes", index_names, copies_definitions(job)),
    ):
        with unless_denied():
            if is_copied and kind not in copied and (extra := names_of(job.writing) - names_of(job.reading)):
                job.print_line(
                    f"warning: these {kind} are not in the source, but are kept because they may be the target's own: "
                    + ", ".join(map(key_text, sorted(extra)))
                )
