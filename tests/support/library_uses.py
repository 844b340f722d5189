"""Each feature that uses a library, and the test that checks the feature's results.

`tests/test_dependencies.py` fails if a requirement, an extra or a module that imports a library is missing here.
`make campaign NAME=lower-bounds` runs these tests on the oldest allowed versions.
"""

from typing import NamedTuple

FOR_DEVELOPERS = ("test", "peers", "dist", "dev")
MODULES = {  # where the name differs from the requirement's
    "google-re2": "re2",
    "PyStemmer": "Stemmer",
    "faiss-cpu": "faiss",
    "DoubleMetaphone": "doublemetaphone",
    "dnspython": "dns",
}


class Use(NamedTuple):
    library: str
    extras: str  # those that promise this feature; "runtime" is the base install
    sources: str  # the beginnings of the paths that import the library for it, in src/gossamer/
    test: str

    def module(self):
        return MODULES.get(self.library, self.library)


def own(name):
    return f"tests/test_dependencies.py::test_{name}"


USES = [
    Use("librt", "runtime", "*", own("a_payload_has_the_checksum_of_redis")),
    Use("mypy_extensions", "runtime", "*", own("a_payload_has_the_checksum_of_redis")),
    Use("anycrc", "runtime", "rdb/crc64", own("a_payload_has_the_checksum_of_redis")),
    Use("xxhash", "runtime", "commands/strings", own("a_digest_is_that_of_redis")),
    Use("xxhash", "runtime", "rdb/compression/lz4", own("a_snapshot_in_an_lz4_frame_is_read")),
    Use("lupa", "runtime", "engine/scripts/", own("scripts_and_functions_run")),
    Use("google-re2", "regex", "base/regex", own("an_array_is_searched_by_a_regular_expression")),
    Use(
        "zstandard",
        "compression ops",
        "keyspace/compression/",
        own("compressed_values_are_read_saved_and_loaded"),
    ),
    Use("msgspec", "json search", "modules/json/", own("a_document_is_changed_and_filtered")),
    Use("google-re2", "json search", "base/regex", own("a_document_is_changed_and_filtered")),
    Use("numpy", "vectorsets search", "modules/vectorsets/", own("a_vector_set_is_searched_and_loaded")),
    Use("numpy", "search", "modules/search/vectors/ modules/matrices", own("a_search_finds[vector]")),
    Use("numpy", "search", "modules/search/indexing/shape_index", own("a_search_finds[shape]")),
    Use("shapely", "search", "modules/search/indexing/shape_index", own("a_search_finds[shape]")),
    Use("PyStemmer", "search", "modules/search/text/stemming", own("a_search_finds[stem]")),
    Use("DoubleMetaphone", "phonetic", "modules/search/text/phonetics", own("a_search_finds[sound]")),
    Use("faiss-cpu", "hnsw", "modules/search/vectors/graph", own("a_graph_finds_the_nearest_vectors")),
    Use("redis", "testing", "testing/", own("the_kit_gives_clients_of_a_server_and_of_a_cluster")),
    Use("redis", "testing", "fakeredis/", own("fakes_share_their_server")),
    Use("redis", "embedded", "embedded/", own("an_embedded_store_keeps_its_data")),
    Use("prompt_toolkit", "ops", "ops/shell/", own("the_shell_edits_a_line")),
    Use("zstandard", "ops", "rdb/compression/zstd", own("a_snapshot_in_a_zstd_frame_is_read[valkey]")),
    Use("zstandard", "ops", "ops/data/sources", own("a_snapshot_in_a_zstd_frame_is_read[file]")),
    Use("zstandard", "ops", "ops/common/compression", own("a_browsed_value_is_decoded")),
    Use("msgpack", "ops", "ops/browse/", own("a_browsed_value_is_decoded")),
    Use("zstandard", "ops", "ops/stores/", own("an_encrypted_backup_is_restored_from_s3")),
    Use("cryptography", "ops", "ops/stores/", own("an_encrypted_backup_is_restored_from_s3")),
    Use("obstore", "ops", "ops/stores/", own("an_encrypted_backup_is_restored_from_s3")),
    Use("textual", "ops", "ops/screens/", "tests/ops/screens/test_stat_screen.py"),
    Use("dnspython", "ops", "ops/cluster/dns_lookup", own("a_name_server_gives_the_nodes")),
]
