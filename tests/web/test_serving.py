"""Malformed requests never reach a page."""

import base64
import http.client
import threading
from contextlib import closing, contextmanager
from http import HTTPStatus

import pytest

from gossamer.web import serving
from gossamer.web.serving import PageOptions, PageRequest, Site

LOGIN = {"Authorization": "Basic " + base64.b64encode(b"anybody:secret").decode()}


class Request(PageRequest):
    def do_POST(self):
        if self.is_authorized() and self.has_body_within(10):
            self.answer(HTTPStatus.OK, b"")


@pytest.fixture(autouse=True)
def password(monkeypatch):
    monkeypatch.setenv(serving.PASSWORD_VARIABLE, "secret")
    monkeypatch.setattr(serving, "WRONG_PASSWORD_PAUSE_S", 0)


@contextmanager
def connected(has_password):
    with Site(PageOptions(port=0, has_password=has_password), Request).open() as server:
        thread = threading.Thread(target=server.handle_request)
        thread.start()
        with closing(http.client.HTTPConnection(*server.server_address, timeout=60)) as connection:
            yield connection
        thread.join()


def status_of(headers, has_password=True):
    with connected(has_password) as connection:
        connection.putrequest("POST", "/", skip_host=True)
        for name, value in {"Host": "localhost", **headers}.items():
            connection.putheader(name, value)
        connection.endheaders()
        return connection.getresponse().status


@pytest.mark.parametrize("login", ["Basic", "Basic secret!", "Basic c2VjcmV0", "Basic \xe9", "Bearer secret"])
def test_a_malformed_login_is_refused(login):
    assert status_of({"Authorization": login, "Content-Length": "0"}) == 401


@pytest.mark.parametrize(
    ("headers", "status"),
    [({}, 200), ({"Host": "[::1"}, 403), ({"Origin": "http://[localhost"}, 403), ({"Origin": "null"}, 403)],
)
def test_without_a_password_a_malformed_name_is_not_local(headers, status):
    assert status_of({**headers, "Content-Length": "0"}, has_password=False) == status


@pytest.mark.parametrize("length", [None, "11", "-1", "\xb2", pytest.param("9" * 5000, id="huge")])
def test_a_body_needs_a_length_within_the_limit(length):
    assert status_of({**LOGIN, "Content-Length": "10"}) == 200
    assert status_of(LOGIN if length is None else {**LOGIN, "Content-Length": length}) == 400


@pytest.mark.parametrize("is_given", [False, True])
def test_only_a_generated_password_is_printed(monkeypatch, capsys, is_given):
    if not is_given:
        monkeypatch.setenv(serving.PASSWORD_VARIABLE, "")
    site = Site(PageOptions(port=0), Request)
    with site.open() as server:
        site.announce(server)
    assert site.password == "secret" if is_given else len(site.password) >= 16
    assert (site.password in capsys.readouterr().err) != is_given


def test_a_port_in_use_is_not_shared():
    with Site(PageOptions(port=0), Request).open() as server:
        port = server.server_address[1]
        with pytest.raises(serving.PageError, match=f"127.0.0.1:{port}: "):
            Site(PageOptions(port=port), Request).open()
