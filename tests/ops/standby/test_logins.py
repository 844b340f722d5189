"""The tool says where the users that it has saved override `requirepass`."""

import pytest

from support.servers import ServerProcess
from support.tools.data_path import AT_ONCE, do, tool
from support.tools.standby_pairs import FileServer, Run, done, standby

pytestmark = [pytest.mark.processes, pytest.mark.peers]


@pytest.mark.parametrize("kind", ["redis-server-8.8", "valkey-server-9"])
def test_a_password_that_has_no_effect_is_announced_and_reported_and_the_remedies_work(kind, tmp_path):
    def restart_with(lines):
        b.terminate()
        file.write_text("\n".join(lines) + "\n")
        b.start()

    file = tmp_path / "server.conf"
    with ServerProcess(kind, AT_ONCE) as a, FileServer(kind, tmp_path, "save 3600 1\n", AT_ONCE) as b:
        assert "requirepass" in tool("standby", "run", a, b, "--dry-run")[1]
        with Run(a, b) as run:
            run.wait_for("follows")
        assert sum("requirepass" in line for line in run.lines) == 1

        b.call("SAVE")
        restart_with([*file.read_text().splitlines(), "requirepass added"])
        with Run(a, b) as run:
            run.wait_for("ignores its requirepass, and the user default needs no password")
        do(b, "ACL SETUSER default resetpass >added", "CONFIG REWRITE")
        assert "default no longer does" in str(standby("status", b, "--pass", "added")[1]["warnings"])

        done("promote", b, "--pass", "added")
        output = tool("keys", "delete", b, "gossamer:standby:{*", "--yes", "--pass", "added")[1]
        assert "`user default`" in output and "Delete that line" in output
        kept = [line for line in file.read_text().splitlines() if not line.startswith("user default ")]
        restart_with([*kept, "requirepass changed"])
        assert b.call("AUTH", "added").is_error and not b.call("AUTH", "changed").is_error
        assert "gossamer-standby" not in file.read_text()


def test_each_command_that_first_saves_the_users_of_the_active_site_says_so(tmp_path):
    kind = "redis-server-8.8"
    with FileServer(kind, tmp_path, "", AT_ONCE) as a, ServerProcess(kind, AT_ONCE) as b:
        with Run(a, b) as run:
            run.wait_for("follows")
        assert "user default" not in (tmp_path / "server.conf").read_text()
        assert "requirepass" in tool("standby", "promote", a, "--allow-loss", "--dry-run")[1]
        done("promote", b)
        with Run(a, b) as run:
            run.wait_for("requirepass")
