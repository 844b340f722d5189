"""`gossamer cli` over TLS: the options of redis-cli, with its exit status."""

import os
import shutil
import subprocess
import sys

import pytest

from campaigns.shells import theirs
from support.network.certificates import make_certificates, openssl
from support.servers import PACKAGE_ROOT, ServerAbsent, ServerProcess, free_port

SUITE = "TLS_AES_256_GCM_SHA384"
OPTIONS = [
    "--cacert ca.crt",
    "--cacertdir authorities",
    "--cacertdir nosuch",
    "--cacert nosuch",
    "--cacert otherca.crt",
    "",
    "--insecure",
    "--insecure --cert nosuch",
    "--insecure --cert client.crt --key client.key",
    f"--insecure --tls-ciphersuites {SUITE}",
    "--insecure --tls-ciphersuites TLS_AES_128_GCM_SHA256",
    "--insecure --tls-ciphersuites nosuch",
    "--insecure --tls-ciphers ECDHE-ECDSA-AES256-GCM-SHA384",
    "--insecure --tls-ciphers nosuch",
]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """A real server that speaks TLS with one suite alone."""
    if shutil.which("openssl") is None:
        pytest.skip("openssl is absent")
    directory = make_certificates(tmp_path_factory.mktemp("certificates"))
    (directory / "authorities").mkdir()
    shutil.copy(directory / "ca.crt", directory / "authorities")
    openssl(directory, "rehash", "authorities")
    arguments = ["--tls-port", str(free_port()), "--tls-auth-clients", "no", "--tls-ciphersuites", SUITE]
    for name, file in (("cert-file", "server.crt"), ("key-file", "server.key"), ("ca-cert-file", "ca.crt")):
        arguments += [f"--tls-{name}", str(directory / file)]
    try:
        with ServerProcess("redis-server", arguments):
            yield directory, arguments[1]
    except ServerAbsent as absent:
        pytest.skip(f"{absent} is not installed")


@pytest.mark.sample(7)
@pytest.mark.peers
@pytest.mark.parametrize("options", OPTIONS)
def test_a_connection_is_made_where_redis_cli_makes_one(server, options, monkeypatch):
    directory, port = server
    monkeypatch.chdir(directory)
    monkeypatch.setenv(
        "SSL_CERT_FILE", "otherca.crt"
    )  # reading the system's authorities takes longer than the rest
    words = ["-p", port, "--tls", *options.split(), "ping"]
    environment = {**os.environ, "PYTHONPATH": str(PACKAGE_ROOT)}
    command = [sys.executable, "-m", "gossamer", "cli", *words]
    own = subprocess.run(command, capture_output=True, timeout=60, env=environment)
    status, out, _ = theirs(words)
    assert (own.returncode, own.stdout) == (status, out)
    assert bool(own.stderr) == bool(status) and b"Traceback" not in own.stderr
