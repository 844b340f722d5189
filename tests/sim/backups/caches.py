"""Caches the tools' pure functions across runs, because a year parses each manifest and listing hundreds of times.

Every store operation still happens, and the key of a result is the whole input. Runs share the results, so each is
computed again when the world ends: a tool that has changed one fails the case.
"""

from functools import cache

from gossamer.cli.subcommand import Subcommand
from gossamer.ops.backup import archive
from gossamer.ops.stores import backup_records as records


def shared_results(world, function, key_of):
    calls = {}

    def call(*arguments):
        if (known := calls.get(key := key_of(*arguments))) is None:
            known = calls[key] = arguments, function(*arguments)
        return known[1]

    def check():
        for arguments, result in calls.values():
            assert result == function(*arguments), f"a tool has changed a result of {function.__name__}"

    world.callback(check)
    return call


def cache_pure_functions(world):
    def listing_key(manifest, sizes):
        return id(manifest), *sizes, *sizes.values()  # the cache keeps the manifest alive

    def parser(subcommand, build=Subcommand.parser):
        if subcommand.name not in parsers:
            parsers[subcommand.name] = build(subcommand)
        return parsers[subcommand.name]

    parsers = {}
    world.replace(Subcommand, parser=parser)
    world.replace(records, parse_manifest=shared_results(world, records.parse_manifest, lambda *key: key))
    world.replace(records, is_authentic=cache(records.is_authentic), is_name=cache(records.is_name))
    world.replace(archive, listed_window=shared_results(world, archive.listed_window, listing_key))
