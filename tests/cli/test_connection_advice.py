"""Recommended commands work with the TLS options and the login that the user gave."""

import re
import shlex
import shutil

import pytest

from gossamer.ops.common.advice import CommandPrinter
from gossamer.ops.common.commands import cli_command
from gossamer.ops.common.targets import parse_target
from support.network.certificates import make_certificates
from support.servers import ServerProcess, free_port
from support.tools.data_path import fails, succeeds, tool


@pytest.mark.processes
@pytest.mark.skipif(shutil.which("openssl") is None, reason="openssl is absent")
def test_advice_for_a_server_with_tls_and_a_login(tmp_path, monkeypatch):
    monkeypatch.chdir(directory := make_certificates(tmp_path))
    at = f"127.0.0.1:{(port := free_port())}"
    arguments = ["--tls-port", str(port), "--tls-auth-clients", "no"]
    arguments += ["--tls-cert-file", f"{directory}/server.crt", "--tls-key-file", f"{directory}/server.key"]
    (directory / "pw").write_text("SEKRET")
    (directory / "targets").write_text(
        f'[main]\nseeds = ["{at}"]\ntls = true\nca-file = "ca.crt"\npassword-file = "pw"\n'
    )
    monkeypatch.setenv("GOSSAMER_TARGETS", "targets")
    with ServerProcess("gossamer", arguments) as server, server.client() as client:
        client.call("CONFIG", "SET", "requirepass", "SEKRET")
        for words in (["@main"], [f"rediss://{at}?ssl_ca_certs=ca.crt", "--password-file", "pw"]):
            client.call("CONFIG", "SET", "maxmemory", "0")
            _, output = tool("doctor", *words)
            advice = re.search(r"`gossamer (config set \S+ maxmemory SIZE[^`]*)`", output)[1]
            succeeds(*shlex.split(advice.replace("SIZE", "1.5gb")), "--yes")
            assert b"1610612736" in client.call("CONFIG", "GET", "maxmemory").raw and "SEKRET" not in output
        assert "--tls" in fails("config", "get", at, "hz")
        assert "--tls" in fails("cli", at, "ping")
        assert "--cacert" in fails("compare", f"rediss://{at}", "@main")
        assert "--allow-unsaved" in fails("config", "set", "@main", "hz", "11", "--yes")


def test_a_password_is_asked_for_again_and_options_precede_a_request():
    command, target = cli_command("a:1", "BGSAVE"), parse_target("rediss://ada:SEKRET@a:1")
    assert CommandPrinter([target]).line(command).endswith("-p 1 --tls --user ada --askpass BGSAVE")
