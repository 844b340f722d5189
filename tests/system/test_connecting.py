"""The order in which the addresses of a name are tried, and the error when none accepts."""

import errno
import socket

import pytest

from gossamer.system.connecting import FIRST_CHOICES_MAX, Candidates, connect_to_known
from gossamer.system.sockets import error_text
from support.network.silent_ports import needs_linux, silent_port
from support.servers import free_port

IPS = ["127.0.0.3", "127.0.0.2", "127.0.0.1"]


def test_callers_that_give_up_early_get_to_every_address_and_stay_at_the_one_that_works():
    memory, tried = {}, []
    for _ in range(4):
        candidates = Candidates("db", 1, IPS, memory)
        tried.append(ip := candidates.take())
        if ip == IPS[-1]:
            candidates.on_connected(ip)
        else:
            candidates.give_up()
    assert tried == [*IPS, IPS[-1]]
    assert Candidates("db", 2, IPS, memory).untried == IPS
    assert Candidates("db", 1, IPS[:2], memory).untried == IPS[:2]


def test_the_memory_is_bounded():
    memory = {}
    for port in range(FIRST_CHOICES_MAX + 1):
        Candidates("db", port, IPS, memory).on_connected(IPS[1])
    assert len(memory) == FIRST_CHOICES_MAX


@pytest.mark.parametrize("order", [1, -1])
@pytest.mark.parametrize(("other", "is_refusal"), [(errno.ENETUNREACH, True), (errno.EHOSTUNREACH, False)])
def test_the_error_is_a_refusal_only_if_the_server_cannot_be_at_another_address(other, is_refusal, order):
    candidates = Candidates("db", 1, IPS[:2])
    for number in (errno.ECONNREFUSED, other)[::order]:
        candidates.on_failed(candidates.take(), OSError(number, error_text(number)))
    assert isinstance(candidates.error(), ConnectionRefusedError) == is_refusal
    assert candidates.problem().startswith(error_text(errno.ECONNREFUSED)) == is_refusal


@needs_linux
def test_a_silent_address_does_not_use_up_the_timeout():
    port = free_port()
    with silent_port(IPS[0], port):
        with pytest.raises(TimeoutError) as failure:
            connect_to_known("db", port, IPS, 0.3)
        assert failure.value.strerror.startswith("no answer in time at 127.0.0.3")
        assert all(ip in failure.value.strerror for ip in IPS)
        with socket.create_server((IPS[2], port)), connect_to_known("db", port, IPS, 3600) as sock:
            assert sock.getpeername()[0] == IPS[2] and sock.gettimeout() == 3600
