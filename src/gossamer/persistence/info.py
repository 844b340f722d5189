"""The INFO fields for snapshots, the AOF and loading.

Owns the names and values of these fields; it changes nothing.
"""

from typing import Any, final

from gossamer.base.quoting import quote
from gossamer.engine.observation.info_values import INFO_PERSISTENCE, InfoFields
from gossamer.persistence.aof_loading import AofLoading
from gossamer.persistence.aof_rewrite import OFF
from gossamer.persistence.jobs import NO_METHOD
from gossamer.persistence.loading import SnapshotLoading
from gossamer.persistence.persistence import Persistence
from gossamer.rdb.types.index_names import index_names


@final
class PersistenceInfo:
    """Adds one server's persistence fields to INFO."""

    def __init__(self, persistence: Persistence) -> None:
        self.persistence = persistence
        self.kept_records: list[bytes] = []
        self.kept_names: list[bytes] = []  # of the indexes in `kept_records`

    def unusable_indexes(self) -> list[bytes]:
        """The search indexes that are only kept as bytes, and have not been created again."""
        modules = self.persistence.engine.keyspace.modules
        if self.kept_records != modules.opaque_aux:
            self.kept_records = list(modules.opaque_aux)
            self.kept_names = sorted({name for record in self.kept_records for name in index_names(record)})
        if not self.kept_names:
            return []
        contents: dict[bytes, Any] = {aux_type.name: content for aux_type, content in modules.aux().items()}
        usable = {schema.name for schema in contents.get(b"ft_index0", [])}
        return [name for name in self.kept_names if name not in usable]

    def add_info_fields(self, info_fields: InfoFields) -> None:
        persistence = self.persistence
        info_fields[b"mem_aof_buffer"] = int(persistence.rewrites.aof.buffered_bytes())
        if not info_fields.wants(INFO_PERSISTENCE):
            return
        snapshots = persistence.snapshots
        now_s = int(persistence.engine.loop_state.now_us // 1_000_000)
        steps_s = int(persistence.engine.clock.steps_us // 1_000_000)
        is_saving = snapshots.in_background() or persistence.transfer_runs
        # A client that waits for the end of its BGSAVE must not take a postponed one for complete.
        info_fields[b"rdb_bgsave_in_progress"] = 1 if is_saving or snapshots.is_postponed() else 0
        info_fields[b"rdb_last_save_time"] = int(snapshots.last_save_s) + steps_s
        info_fields[b"rdb_last_bgsave_status"] = b"ok" if snapshots.last_background_ok else b"err"
        info_fields[b"rdb_last_bgsave_time_sec"] = int(snapshots.last_bgsave_duration_s)
        since = int(snapshots.background_since_s)
        info_fields[b"rdb_current_bgsave_time_sec"] = now_s - since if since >= 0 else -1
        info_fields[b"rdb_current_bgsave_type"] = persistence.jobs.method if is_saving else NO_METHOD
        info_fields[b"rdb_last_bgsave_type"] = snapshots.last_method
        forkless = persistence.jobs.forkless
        if forkless is not None:
            written, keys = int(forkless.keys_written), int(forkless.keys)
            info_fields[b"current_save_keys_processed"] = written
            info_fields[b"current_save_keys_total"] = keys
            info_fields[b"current_fork_perc"] = f"{100 * written / max(1, keys):.2f}".encode()
        info_fields[b"rdb_last_cow_size"] = int(snapshots.last_copied_bytes)
        info_fields[b"rdb_saves_consecutive_failures"] = snapshots.consecutive_failures
        info_fields[b"rdb_saves"] = int(snapshots.saves)
        info_fields[b"rdb_last_load_keys_expired"] = int(snapshots.keys_expired_at_load)
        info_fields[b"rdb_last_load_keys_loaded"] = int(snapshots.keys_loaded)
        shutdown_run_id = persistence.loaded_aux.get(b"shutdown-run-id", b"")
        if shutdown_run_id.isalnum():
            info_fields[b"rdb_shutdown_run_id"] = shutdown_run_id
        if snapshots.load_warnings:
            info_fields[b"rdb_last_load_warning"] = "; ".join(snapshots.load_warnings).encode()
        unusable = self.unusable_indexes()
        if unusable:
            info_fields[b"rdb_unusable_indexes"] = b" ".join([quote(name) for name in unusable])
        self.add_aof_info_fields(info_fields, now_s)
        if persistence.loading is not None:
            info_fields[b"loading"] = 1
            add_loading_info_fields(info_fields, persistence.loading, persistence)

    def add_aof_info_fields(self, info_fields: InfoFields, now_s: int) -> None:
        rewrites = self.persistence.rewrites
        aof = rewrites.aof
        since = int(rewrites.since_s)
        info_fields[b"aof_enabled"] = 1 if rewrites.state != OFF else 0
        # A rewrite counts as in progress until the old files are deleted, so a client that waits for it sees the
        # final state.
        unfinished = rewrites.in_progress() or rewrites.is_postponed() or len(rewrites.removing) > 0
        info_fields[b"aof_rewrite_in_progress"] = 1 if unfinished else 0
        info_fields[b"aof_rewrite_scheduled"] = 1 if rewrites.scheduled else 0
        info_fields[b"aof_last_rewrite_time_sec"] = int(rewrites.last_duration_s)
        info_fields[b"aof_current_rewrite_time_sec"] = now_s - since if since >= 0 else -1
        info_fields[b"aof_last_bgrewrite_status"] = b"ok" if rewrites.last_ok else b"err"
        info_fields[b"aof_current_rewrite_type"] = (
            rewrites.jobs.method if rewrites.child_id != -1 else NO_METHOD
        )
        info_fields[b"aof_last_rewrite_type"] = rewrites.last_method
        info_fields[b"aof_rewrites"] = int(rewrites.rewrites)
        info_fields[b"aof_rewrites_consecutive_failures"] = int(rewrites.failures)
        info_fields[b"aof_last_write_status"] = b"err" if aof.write_error_text() else b"ok"
        info_fields[b"aof_last_cow_size"] = int(rewrites.last_copied_bytes)
        if rewrites.state != OFF:
            info_fields[b"aof_current_size"] = int(rewrites.current_bytes())
            info_fields[b"aof_base_size"] = int(rewrites.size_after_rewrite)
            info_fields[b"aof_pending_rewrite"] = 1 if rewrites.scheduled else 0
            info_fields[b"aof_buffer_length"] = int(aof.buffered_bytes())
            info_fields[b"aof_pending_bio_fsync"] = 1 if aof.sync_is_pending() else 0
            info_fields[b"aof_delayed_fsync"] = int(aof.delayed_syncs)


def add_loading_info_fields(
    info_fields: InfoFields, loading: SnapshotLoading | AofLoading, persistence: Persistence
) -> None:
    """Add the progress of a load: at startup, or of a replica's new data set, whose size may be unknown."""
    total, loaded = int(loading.total_bytes), int(loading.loaded_bytes())
    since_us = int(persistence.loading_since_us)
    elapsed_s = (int(persistence.engine.loop_state.now_us) - since_us) / 1_000_000
    left = max(0, total - loaded)
    info_fields[b"loading_start_time"] = (since_us + int(persistence.engine.clock.steps_us)) // 1_000_000
    info_fields[b"loading_total_bytes"] = total
    info_fields[b"loading_loaded_bytes"] = loaded
    info_fields[b"loading_loaded_perc"] = f"{100 * loaded / max(1, total):.2f}".encode()
    info_fields[b"loading_eta_seconds"] = int(elapsed_s * left / loaded) if loaded else 1
