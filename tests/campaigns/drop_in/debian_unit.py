"""Debian's redis-server.service switches to Gossamer by the shipped drop-in, restarts, and switches back."""

from __future__ import annotations

from campaigns.drop_in.data import Data
from campaigns.drop_in.sandbox import attempt, run
from support.servers import wait_until

DROP_IN = "/etc/systemd/system/redis-server.service.d/gossamer.conf"
# Long enough for LuaJIT to compile the libraries that it calls.
HOT_SCRIPT = "local sum = 0 for i = 1, 3000 do sum = sum + cmsgpack.unpack(cmsgpack.pack(i)) end return sum"


def cli(*words: str) -> list[str]:
    return run("redis-cli", *words).split()


def restart() -> None:
    """The unit notifies systemd when it is ready, so the caller need not wait."""
    run("systemctl", "daemon-reload")
    run("systemctl", "restart", "redis-server")


def switch() -> None:
    wait_until(
        lambda: attempt("systemctl", "is-active", "bare.target").returncode == 0, what="systemd", pause_s=0.3
    )
    run("/usr/local/bin/python3", "-m", "venv", "--clear", "/opt/gossamer")
    run("/opt/gossamer/bin/pip", "install", "--no-index", "--find-links=/wheels", "gossamer[ops,search]")
    data = Data("redis-server", lambda text: run("redis-cli", text=text))
    try:
        restart()
        data.compare_and_write("at first")

        run("install", "-D", "-m", "644", "/in/build/checkout/deploy/systemd/redis-server.conf", DROP_IN)
        restart()
        assert cli("CONFIG", "GET", "compat") == ["compat", "redis:7.0"]
        data.compare_and_write("after the switch")
        assert cli("EVAL", HOT_SCRIPT, "0") == ["4501500"]
        assert cli("VADD", "vectors", "VALUES", "2", "1", "0", "east") == ["1"]
        assert cli("CONFIG", "SET", "timeout", "777") + cli("CONFIG", "REWRITE") == ["OK", "OK"]
        assert cli("BGSAVE")[0] == "Background"
        wait_until(
            lambda: "rdb_bgsave_in_progress:0" in cli("INFO", "persistence"), what="the save", pause_s=0.3
        )
        assert "rdb_last_bgsave_status:ok" in cli("INFO", "persistence")
        assert run("systemctl", "show", "--property=NRestarts", "redis-server") == "NRestarts=0"

        restart()
        assert cli("VSIM", "vectors", "VALUES", "2", "1", "0") == ["east"]
        assert cli("DEL", "vectors") == ["1"]  # Redis 7.0 has no vector sets
        data.compare_and_write("after a restart")

        run("rm", DROP_IN)
        restart()
        assert cli("CONFIG", "GET", "compat", "timeout") == ["timeout", "777"]
        data.compare_and_write("after the return")
    except AssertionError as error:
        error.add_note(attempt("journalctl", "--lines=30").stdout)
        error.add_note(attempt("tail", "-n", "30", "/var/log/redis/redis-server.log").stdout)
        raise
    finally:
        data.reference.stop()


SCENARIOS = {"debian-unit": switch}
