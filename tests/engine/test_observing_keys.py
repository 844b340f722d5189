"""HOTKEYS, INFO keysizes and the other counters of current releases."""

import subprocess

import pytest

from gossamer.base.clock import ManualClock
from gossamer.base.compat import REDIS_88
from gossamer.engine.observation.hot_key_commands import stop_hot_keys_if_due
from gossamer.engine.observation.hot_keys import KEYS_MAX
from support.in_process.engines import EngineClient, new_client, new_engine
from support.network.certificates import make_certificates
from support.servers import free_port, start_gossamer


def report(client):
    (flat,) = client.answer("HOTKEYS", "GET")
    return dict(zip(flat[::2], flat[1::2], strict=True))


def test_hotkeys_divides_the_bytes_of_a_command_among_its_keys_until_the_duration_ends():
    clock = ManualClock()
    client = EngineClient(new_engine(clock, REDIS_88))
    assert client.answer("HOTKEYS", "START", "METRICS", 2, "CPU", "NET", "DURATION", 1) == b"OK"
    client.call("SET", "a", 1)
    client.call("MGET", "a", "b")
    clock.advance_ms(1000)
    assert client.call("HOTKEYS", "RESET").is_error
    stop_hot_keys_if_due(client.engine)
    client.call("GET", "a")
    found = report(client)
    assert (found[b"tracking-active"], found[b"total-net-bytes"]) == (0, 76)
    assert found[b"by-net-bytes"] == [b"a", 54, b"b", 22]
    assert (client.answer("HOTKEYS", "RESET"), client.answer("HOTKEYS", "GET")) == (b"OK", None)


def test_a_hot_key_is_found_among_many_with_bounded_memory():
    client = new_client(REDIS_88)
    client.call("HOTKEYS", "START", "METRICS", 1, "NET", "COUNT", 1)
    for start in range(0, 3 * KEYS_MAX, 100):
        client.call("MGET", "hot", *range(start, start + 100))
    assert report(client)[b"by-net-bytes"][::2] == [b"hot"]
    assert len(client.engine.logs.hot_keys.net.by_key) <= KEYS_MAX


def test_the_sizes_of_a_large_data_set_are_counted_in_steps():
    client = new_client(REDIS_88)
    client.call("MSET", *[word for number in range(5000) for word in (number, "four")])
    assert client.answer("INFO", "keysizes") == b"# Keysizes\r\n"
    while client.engine.key_sizes.is_scanning:
        client.engine.key_sizes.step()
    assert b"db0_distrib_strings_sizes:4=5000\r\n" in client.answer("INFO", "keysizes")


def test_a_blocked_command_counts_when_it_ends():
    client = new_client(REDIS_88)
    waiter = client.engine.new_client()
    client.engine.execute(waiter, [b"BLPOP", b"q", b"0"])
    assert b" tot-cmds=0 " in client.answer("CLIENT", "LIST", "ID", waiter.client_id)
    client.call("RPUSH", "q", 1)
    assert b" tot-cmds=1 " in client.answer("CLIENT", "LIST", "ID", waiter.client_id)


@pytest.mark.processes
def test_info_names_the_certificate_and_when_it_expires(tmp_path):
    make_certificates(tmp_path)
    arguments = ["--tls-port", str(free_port())]
    for directive, name in (("cert", "server.crt"), ("key", "server.key"), ("ca-cert", "ca.crt")):
        arguments += [f"--tls-{directive}-file", str(tmp_path / name)]
    with start_gossamer("valkey:9.1", *arguments) as server, server.client() as client:
        fields = client.info("tls")
    serial = subprocess.check_output(["openssl", "x509", "-noout", "-serial", "-in", tmp_path / "server.crt"])
    assert serial == f"serial={fields['tls_server_cert_serial']}\n".encode()
    assert 86400 < int(fields["tls_ca_cert_expires_in_seconds"]) <= 2 * 86400
    assert fields["tls_client_cert_serial"] == "none"
