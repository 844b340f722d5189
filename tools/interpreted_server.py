"""`gossamer serve` for the time in which `make up` compiles. On request, it saves its data and settings, and exits.

It runs only interpreted, which lets it wrap the last step of the server's shutdown.
"""

import atexit
import fcntl
import json
import os
import sys
import time
from contextlib import suppress
from dataclasses import asdict
from pathlib import Path
from typing import cast

from handover import Handover, Settings, Status

from gossamer.base.info import info_fields, is_numbered, subfields
from gossamer.cli.main import load_server
from gossamer.config.file import GENERATED_MARK, present_content, rewrite
from gossamer.engine.observation.info import info_text
from gossamer.persistence.aof_rewrite import FIRST_REWRITE
from gossamer.persistence.persistence import Persistence
from gossamer.server.host import Host
from gossamer.server.server import Server, ServerEngineHooks

POLL_MS = 200


class Predecessor:
    def __init__(self, server: Server) -> None:
        self.server = server
        self.config = config = server.config
        self.first_values, self.first_users = dict(config.values), self.users()
        self.first_content = present_content(config)
        self.files = Handover(Path(os.fsdecode(config.settings.pidfile)))
        self.is_leaving = False
        self.refusals = 0
        self.files.take_request()  # one that a killed `make up` left
        self.descriptor = os.open(self.files.status_file, os.O_WRONLY | os.O_CREAT, 0o644)
        fcntl.lockf(self.descriptor, fcntl.LOCK_EX)
        os.write(self.descriptor, Status().encode())
        atexit.register(self.files.status_file.unlink, missing_ok=True)
        self.save_data = server.persistence.before_shutdown
        server.persistence.before_shutdown = self.save  # type: ignore[method-assign]
        server.shutdown.when_cancelled.append(self.stay)
        server.loop.add_timer(0, self.poll)

    def users(self) -> list[bytes]:
        return self.config.user_lines() if self.config.user_lines else []

    def poll(self) -> int:
        server = self.server
        with suppress(OSError):  # `make up` reports a status that is out of date
            os.pwrite(self.descriptor, self.status().encode(), 0)
        is_busy = server.engine.loop_state.runs_command() or server.shutdown.waits
        if not is_busy and self.has_whole_data() and self.files.take_request():
            self.is_leaving = True
            server.log.notice("make up replaces this interpreted server.")
            server.shut_down_between_commands(None, False, False)
        return POLL_MS

    def has_whole_data(self) -> bool:
        """Whether a save now would leave files from which the successor loads everything."""
        persistence = self.server.persistence
        is_loading = persistence.loading is not None or persistence.replacing
        return not is_loading and persistence.rewrites.state != FIRST_REWRITE

    def replication_info(self) -> dict[str, str]:
        return info_fields(info_text(self.server.engine, [b"info", b"replication"]).decode("latin-1"))

    def status(self) -> Status:
        fields = self.replication_info()

        def states(prefix: str) -> list[str | None]:
            return [subfields(fields[name]).get("state") for name in fields if is_numbered(name, prefix)]

        is_primary = fields["role"] == "master"
        if is_primary:
            is_serving = fields.get("quorum_state", "serving") == "serving"
            is_complete = is_serving and set(states("quorum_member")) <= {"self", "online"}
        else:
            is_complete = fields.get("master_link_status") == "up"
        if fields.get("group_survives_failure") == "0":
            is_complete = False
        replicas = states("slave")
        return Status(
            time.time(), is_primary, len(replicas), replicas.count("online"), is_complete, self.refusals
        )

    def stay(self) -> None:
        self.refusals += self.is_leaving
        self.is_leaving = False

    def save(self, save: bool | None, force: bool) -> bool:
        """No command runs after this, so the successor gets every acknowledged write and setting."""
        if not self.is_leaving:
            return self.save_data(save, force)
        partial = Path(f"{self.files.settings_file}.partial")
        try:
            self.write_configuration()
            with open(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, 0o600), "w") as file:
                json.dump(asdict(self.settings()), file)
            needs_snapshot = not self.config.settings.appendonly  # even if the user has turned `save` off
            if not (self.has_whole_data() and self.save_data(needs_snapshot or None, False)):
                return False
            partial.replace(self.files.settings_file)
            return True
        except OSError as error:
            self.server.log.warning(f"Can't save the settings: {error}")
            return False
        finally:
            with suppress(OSError):
                partial.unlink()

    def write_configuration(self) -> None:
        """As CONFIG REWRITE does. If nothing has changed, the file stays as the user wrote it."""
        config = self.config
        content = present_content(config)
        was_rewritten = content != self.first_content and GENERATED_MARK in content
        if self.changed() or self.users() != self.first_users or was_rewritten:
            rewrite(config)
            if listener := self.server.engine.shared_changes.listener:
                listener.on_config_rewritten()

    def changed(self) -> set[str]:
        config = self.config
        names = {name for name, value in config.values.items() if value != self.first_values[name]}
        return names - {"replicaof"} if config.is_role_elected or config.settings.cluster_enabled else names

    def settings(self) -> Settings:
        """The command line, without the directives that have changed: it would override the file."""
        file, *options = sys.argv[1:]  # `make up` gives each option exactly one value
        pairs, changed = zip(options[::2], options[1::2], strict=True), self.changed()
        kept = [word for pair in pairs if pair[0].removeprefix("--") not in changed for word in pair]
        return Settings(self.config.settings.port, [file, *kept])


class ReplaceableHost(Host):
    def attach(self, persistence: Persistence) -> None:
        Predecessor(cast(ServerEngineHooks, persistence.engine.backends.hooks).server)


if __name__ == "__main__":
    sys.exit(load_server()(sys.argv[1:], host=ReplaceableHost()))
