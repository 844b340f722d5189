"""A certificate raises an alert shortly before it expires, and no longer once it is renewed."""

from contextlib import closing

import pytest

from gossamer.ops.common.targets import Access, Address, Target, Tls
from gossamer.ops.diagnosis.rules.certificates import DAY_S
from gossamer.ops.sampling import certificates
from gossamer.ops.sampling.monitor import Monitor
from gossamer.ops.screens.metrics import exposition
from gossamer.ops.screens.readings import Readings
from support.network.certificates import make_certificates, openssl
from support.servers import ServerProcess, free_port, wait_until
from support.tools.made_samples import START, down, node, sample

DAY_S = DAY_S


def alerts_of(server):
    alerts = Readings().add_sample(sample(0, server)).alerts
    return [(alert.severity, alert.text) for alert in alerts if alert.kind == "certificate"]


@pytest.mark.parametrize(
    ("lifetime_days", "left_days", "severities"),
    [
        (365, 15, []),
        (365, 13, ["warning"]),
        (365, 0.5, ["critical"]),
        (365, -1, ["critical"]),
        (1, 0.34, []),  # its issuer will renew it in time
        (1, 0.1, ["warning"]),
    ],
)
def test_the_alert_depends_on_the_time_that_is_left(lifetime_days, left_days, severities):
    expires = START + left_days * DAY_S
    server = node(certificate_begins=expires - lifetime_days * DAY_S, certificate_expires=expires)
    assert [severity for severity, _ in alerts_of(server)] == severities


def test_the_certificates_in_info_count_unless_there_are_none():
    fields = {"tls_server_cert_serial": "none", "tls_server_cert_expires_in_seconds": 0}
    assert alerts_of(node(**fields)) == []
    server = node(**fields, tls_ca_cert_serial="1F", tls_ca_cert_expires_in_seconds=0)
    assert alerts_of(server) == [("critical", "The CA certificate has expired")]
    assert f'certificate="ca"}} {START:.0f}\n' in exposition(Readings().add_sample(sample(0, server)))


def test_a_failed_handshake_says_whose_certificate_has_expired():
    [(_, text)] = alerts_of(down(problem="TLS: certificate verify failed: certificate has expired"))
    assert text == "The server's certificate has expired"
    [(_, text)] = alerts_of(down(problem="TLS: sslv3 alert certificate expired"))
    assert text == "This tool's client certificate has expired"


@pytest.mark.peers
def test_a_renewal_is_seen_although_the_connection_stays_open(tmp_path, monkeypatch):
    monkeypatch.setattr(certificates, "HANDSHAKE_EVERY_S", 0.0)
    make_certificates(tmp_path)
    signing = ("x509", "-req", "-in", "server.csr", "-CA", "ca.crt", "-CAkey", "ca.key")
    openssl(tmp_path, *signing, "-days", "0", "-out", "old.crt")
    port = free_port()
    options = {
        "port": port,
        "cert-file": tmp_path / "old.crt",
        "key-file": tmp_path / "server.key",
        "auth-clients": "no",
    }
    arguments = [str(word) for name, value in options.items() for word in (f"--tls-{name}", value)]
    target = Target((Address("127.0.0.1", port),), Access(tls=Tls(verifies=False)))
    with ServerProcess("redis-server", arguments) as server, closing(Monitor([target], 60)) as monitor:

        def kinds():
            return {alert.kind for alert in Readings().add_sample(monitor.poll()).alerts}

        assert "certificate" in kinds()
        server.call("CONFIG", "SET", "tls-cert-file", str(tmp_path / "server.crt"))
        wait_until(lambda: not kinds() & {"certificate", "down"}, 60, "the renewal", 0.05)
