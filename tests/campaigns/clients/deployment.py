"""The guide's three machines and its load balancer, configured from the text of the guide."""

from __future__ import annotations

import contextlib
import re
import ssl
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from campaigns.catalog import ROOT
from campaigns.maintenance.balancer import HAPROXY
from support.network.certificates import openssl
from support.network.namespaces import Machine, Network
from support.servers import ServerProcess, can_bind, program_of, wait_until
from support.systems.groups import GroupOfProcesses
from support.wire import WireClient

GUIDE: Final = ROOT / "docs/guides/high-availability.md"
HOSTS: Final = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
ACCESS: Final = ("plain", "password", "tls")  # TLS has a password too


def from_guide(first_words: str, password: str, certificates: Path) -> str:
    """The configuration that begins with these words. Without a password, it lacks the lines of the login."""
    (text,) = re.findall(rf"(?ms)^( *{first_words}.*?)^(?:END|```)$", GUIDE.read_text(encoding="utf-8"))
    if not password:
        text = re.sub(r".*(PASSWORD|\+OK).*\n", "", text)
    return text.replace("${PASSWORD:?}", password).replace("/etc/gossamer", str(certificates))


def issue_certificate(directory: Path) -> None:
    """Write ca.crt, and server.crt and server.key for all members."""
    request = ["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"]
    authority = ["-subj", "/CN=ca", "-addext", "keyUsage=keyCertSign"]
    openssl(directory, *request, *authority, "-keyout", "ca.key", "-out", "ca.crt")
    names = ",".join(f"IP:{host}" for host in (*HOSTS, "127.0.0.1"))
    request += ["-subj", "/CN=member", "-CA", "ca.crt", "-CAkey", "ca.key"]
    request += ["-addext", f"subjectAltName={names}", "-addext", "basicConstraints=CA:FALSE"]
    openssl(directory, *request, "-keyout", "server.key", "-out", "server.crt")


class Member(ServerProcess):
    def __init__(self, machine: Machine, directory: Path, configuration: str, ca: Path | None) -> None:
        super().__init__("gossamer", port=6379, directory=directory / machine.address, start=False)
        self.machine = machine
        self.tls = ssl.create_default_context(cafile=ca) if ca else None
        self.directory.mkdir()
        (self.directory / "redis.conf").write_text(configuration)

    def command_line(self) -> list[str]:
        return [*program_of(self.kind), str(self.directory / "redis.conf")]

    def start(self) -> None:
        with self.machine.inside():
            super().start()

    def answers(self) -> bool:
        try:
            with self.client():
                return True
        except OSError:
            return False

    def client(self, protocol: int = 2, timeout_s: float = 60.0) -> WireClient:
        client = WireClient(self.port, self.machine.address, timeout_s=timeout_s)
        if self.tls:
            client.start(self.tls.wrap_socket(client.socket, server_hostname=self.machine.address), timeout_s)
        return client


class Deployment(GroupOfProcesses):
    def __init__(self, directory: Path, access: str) -> None:
        super().__init__(size=0, password="" if access == "plain" else "group-password", start=False)
        self.directory = directory
        self.ca = directory / "ca.crt" if access == "tls" else None
        server = from_guide("group-members", self.password, directory)
        self.balancer = from_guide("listen gossamer", self.password, directory)
        if not self.password:
            server += "protected-mode no\n"
        if self.ca:
            issue_certificate(directory)
            server += from_guide("port 0", self.password, directory)
            tls_checks = from_guide("default-server check-ssl", self.password, directory)
            self.balancer = self.balancer.replace("    server ", f"{tls_checks}    server ", 1)
        self.network = Network()
        self.members = [Member(self.network.machine(host), directory, server, self.ca) for host in HOSTS]
        self.application = self.network.machine("application")

    def client_settings(self) -> dict[str, str]:
        login = f":{self.password}@" if self.password else ""
        return {
            "URL": f"{'rediss' if self.ca else 'redis'}://{login}127.0.0.1:6380",
            "PASSWORD": self.password,
            "SENTINEL_PASSWORD": self.password,
            **({"SSL_CERT_FILE": str(self.ca), "NODE_EXTRA_CA_CERTS": str(self.ca)} if self.ca else {}),
        }

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Start the members and HAProxy. Within the block, the calling thread is on the application's machine."""
        with contextlib.closing(self.network), self.application.inside(), self:
            self.start()
            path = self.directory / "haproxy.cfg"
            path.write_text(self.balancer)
            with (self.directory / "haproxy.log").open("wb") as log:
                haproxy = subprocess.Popen([HAPROXY, "-db", "-n", "400", "-f", path], stdout=log, stderr=log)
            try:
                wait_until(lambda: not can_bind(6380), what="HAProxy")
                yield
            finally:
                haproxy.kill()
                haproxy.wait()

    def wait(self, find: Any, what: str) -> Any:
        return wait_until(find, what=what, pause_s=0.1)  # each look may cost several TLS handshakes

    def hand_over(self, successor: Member) -> None:
        primary = self.primary()
        if primary is not successor:
            reply = self.value(primary, "FAILOVER", "TO", successor.machine.address, successor.port)
            assert reply == b"OK", reply
            self.primary([successor])
