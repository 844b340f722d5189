import inspect
import os
import zlib
from contextlib import ExitStack
from unittest import mock

import pytest

from support.cases import is_full_size
from support.network.certificates import make_certificates
from support.tools.plans import Ways
from support.tools.secured import secured

SECURITY = ("password", "tls")
# These cases are about logins, so they set their own passwords, or need a server without one.
OWN_LOGINS = {
    "a_client_has_no_password",
    "a_restart_has_lost_a_user",
    "libraries_log_in_after_noauth",
    "the_server_has_lost_its_password",
    "test_a_hijacked_server_replicates_a_stranger_that_answers",
    "test_a_hijacked_server_replicates_a_stranger_that_is_gone",
    "test_a_hijacked_server_replicates_a_stranger_that_wants_a_login",
    "test_a_primary_shows_the_replica_that_it_does_not_list",
    "test_a_repaired_login_does_not_empty_the_replica",
    "test_a_replica_cannot_log_in",
    "test_a_replica_refuses_its_promotion",
    "test_a_sentinel_that_was_not_named_learns_of_the_promotion",
    "test_failed_handshakes_and_uncounted_limits_are_named",
    "test_keys_are_read_only_for_a_symptom_and_with_the_right",
    "test_older_values_are_replaced_only_on_a_primary_without_writes_of_its_own",
    "test_a_rotated_password_is_kept_on_the_primary_too",
    "test_sentinels_cannot_log_in_to_each_other",
    "test_a_repair_outlasts_a_restart",
    "test_a_replica_without_a_password_gets_that_of_its_primary",
    "test_a_new_password_reaches_the_sentinels",
    "test_a_right_is_granted_on_every_server_that_lacks_it",
    "test_the_replication_user_gets_its_rights_on_every_server",
    "test_the_advice_for_masterauth_keeps_the_login_of_a_masteruser",
    "test_the_monitor_names_the_key_and_restores_a_lowered_limit",
    "test_the_servers_get_a_password_and_the_sentinels_do_not",
}
WITHOUT_TLS = {
    # At maxclients, a TLS server closes the connection instead of sending its error.
    "bursts_of_connections_exceed_maxclients",
    # These give the tool wrong TLS options.
    "test_a_failure_of_the_tool_itself_is_no_outage",
    "test_tls_options_for_a_plain_port_leave_the_server_running",
    # These name the plain port in a setting, or have a proxy that reads the packets.
    "test_a_firewall_blocks_the_bus_of_one_node",
    "test_a_node_announces_a_port_on_which_it_does_not_listen",
    "test_the_error_of_a_server_that_cannot_start_is_quoted",
}


def pytest_generate_tests(metafunc):
    """See `mainly_on`."""
    if products := getattr(metafunc.function, "products", None):
        metafunc.parametrize("product", products if is_full_size(metafunc.config) else products[:1])
    if is_full_size(metafunc.config) and starts_servers(metafunc.definition):
        metafunc.parametrize("security", SECURITY, indirect=True)


def starts_servers(test):
    return any(test.get_closest_marker(name) for name in ("processes", "peers"))


@pytest.fixture(scope="session")
def catalogue_certificates(tmp_path_factory):
    return make_certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(autouse=True)
def security(request, tmp_path_factory):
    """Give the servers of a case a password, or a password and TLS. At the small size, its name decides which."""
    name = getattr(request.node, "callspec", None) and request.node.callspec.params.get("case")
    name = name if isinstance(name, str) else request.node.originalname
    chosen = getattr(request, "param", SECURITY[zlib.crc32(name.encode()) % len(SECURITY)])
    if not starts_servers(request.node) or name in OWN_LOGINS:
        yield
        return
    has_tls = chosen == "tls" and name not in WITHOUT_TLS
    certificates = request.getfixturevalue("catalogue_certificates") if has_tls else None
    with secured(tmp_path_factory.mktemp("login"), certificates):
        yield


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    """Run a test once more, on new servers, for each alternative in the plans that it follows."""
    arguments = {name: pyfuncitem.funcargs[name] for name in inspect.signature(pyfuncitem.obj).parameters}
    try:
        while Ways.taken <= Ways.seen:
            Ways.seen = 0
            if Ways.taken and "tmp_path" in arguments:
                arguments["tmp_path"] /= "again"
                arguments["tmp_path"].mkdir()
            with arguments.get("stack", ExitStack()), mock.patch.dict(os.environ):
                pyfuncitem.obj(**arguments)
            Ways.taken += 1
    finally:
        Ways.taken = Ways.seen = 0
    return True


@pytest.fixture
def stack():
    with ExitStack() as entered:
        yield entered
