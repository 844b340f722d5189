"""One server with its application's clients, and the lists of cases that run on each product."""

import contextlib
import ssl
from unittest import mock

import pytest

from gossamer.ops.diagnosis.server_view import Server
from support.servers import ServerProcess
from support.timeouts import NO_SLOW_LOG
from support.tools.incidents import Incident
from support.tools.plans import DEFAULT_SAVES

REDIS, VALKEY, GOSSAMER = PRODUCTS = ("redis-server-8.8", "valkey-server-9", "gossamer")
MB = 1 << 20
# The cases about slow commands set the threshold themselves.
SETTINGS = ("--enable-debug-command", "yes", *NO_SLOW_LOG, *DEFAULT_SAVES)


class Scene(contextlib.ExitStack):
    """`admin` and `app` are connected before the case begins. `app` has the name "shop"."""

    def __init__(self, product, *settings):
        super().__init__()
        self.server = self.enter_context(ServerProcess(product, (*SETTINGS, *settings)))
        self.callback(self.server.crash)  # a case may leave it unable to shut down
        self.arguments = [f"127.0.0.1:{self.server.port}"]
        self.admin, self.app = self.client(), self.client("shop")

    def client(self, name=""):
        client = self.enter_context(self.server.client())
        if name:
            client.call("CLIENT", "SETNAME", name)
        return client

    def do(self, *words):
        reply = self.admin.call(*words)
        assert not reply.is_error, reply
        return reply.plain()

    def set(self, **settings):
        for name, value in settings.items():
            self.do("CONFIG", "SET", name.replace("_", "-"), value)

    def number(self, name):
        return int(self.admin.info().get(name, 0))

    def gets(self, code, *words):
        """Whether the application's request gets this error."""
        return self.app.call(*words).raw.startswith(b"-" + code.encode())

    def once(self, *requests):
        """The last reply on a new connection, or None if the server closes it."""
        with contextlib.suppress(ConnectionError, ssl.SSLError), self.server.client() as client:
            return client.pipeline(requests)[-1]
        return None

    def fix_the_window(self):
        """For the rules that judge a rate: the ten steps count as half a second, however busy the machine is."""
        self.enter_context(mock.patch.object(Server, "elapsed_s", 0.5))

    def incident(self, is_hurt, kind, *names, **details):
        return Incident(self.arguments, is_hurt, kind, names, servers=[self.server], **details)


class Catalogue:
    """Collects functions that take a Scene. The small size runs each on one of its products."""

    def __init__(self):
        self.cases, self.runs = {}, []

    def on(self, *products):
        def add(case):
            self.cases[case.__name__] = case
            self.runs += [(case.__name__, product) for product in products or PRODUCTS]
            return case

        return add

    def each(self, test):
        """The decorator for a test with the parameters `case` (a name) and `product`."""
        return pytest.mark.sample(len(self.cases))(
            pytest.mark.parametrize(("case", "product"), self.runs)(test)
        )
