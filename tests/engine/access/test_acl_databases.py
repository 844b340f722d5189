"""The ACL rules that restrict a user to some databases."""

import pytest

from gossamer.engine.access.managing import start_users
from support.in_process.engines import new_client
from support.servers import start_gossamer, start_peer

REQUESTS = """acl list; acl getuser default; acl setuser b db=3,1 db=2,0,0 (db=1 +get) (+set); acl setuser c resetdbs
acl list; acl getuser b; acl getuser c; acl setuser a db=; acl setuser a db=x; acl setuser a db=-1; acl setuser a db=1,
acl setuser a DB=01,99; acl getuser a; acl setuser a db=99999999999; acl setuser a reset; acl getuser a
acl setuser u on nopass ~k* &* +@all -incr db=1,2; acl dryrun u get k; acl dryrun u select 3; auth u x; get k; get z
incr k; ping; dbsize; watch k; publish a b; spublish a b; eval return(1) 0; select 3; select 99; select x; swapdb 1 2
multi; select 1; get k; exec; move k 0; move k 2; move k x; copy k k2 db 0; swapdb 1 0; flushall; flushdb
multi; select 0; exec; multi; acl setuser u db=2; get k; exec; multi; select 2; discard; get k"""


@pytest.mark.peers
def test_replies_are_those_of_valkey():
    with start_peer("valkey:9.1") as peer, start_gossamer("valkey:9.1") as server:
        with peer.client() as theirs, server.client() as ours:
            for request in REQUESTS.replace("\n", ";").split(";"):
                assert ours.call(*request.split()).raw == theirs.call(*request.split()).raw, request


@pytest.mark.parametrize(
    "requests",
    [
        "move k 1",
        "copy k k2 db 1",
        "select 1; copy k k db 1 db 0 replace",
        "select 1; eval redis.call('select',0);redis.call('del','k') 0",
        "acl setuser u (db=0 +select); select 1; eval redis.call('select',0);redis.call('del','k') 0",
    ],
)
def test_no_request_reaches_a_key_of_another_database(requests):
    client = new_client()
    for request in ["set k 0", "acl setuser u on nopass ~* +@all db=1", "auth u x", *requests.split("; ")]:
        reply = client.call(*request.split()).raw
    assert b"permissions to" in reply
    assert b"db=1" in client.call("ACL", "LIST").raw


@pytest.mark.parametrize("request_", ["flushall", "flushdb", "swapdb 0 1", "swapdb 1 0", "swapdb 0 2"])
def test_a_database_is_emptied_or_swapped_only_by_a_user_who_has_it(request_):
    client = new_client()
    start_users(client.engine, client.engine.config)
    for request in ["set k 0", "acl setuser u on nopass ~* +@all db=1,2", "auth u x"]:
        client.call(*request.split())
    assert client.answer(*request_.split()) == b"-NOPERM No permissions to access database\r\n"
    assert client.answer("swapdb", 1, 2) == b"OK"
    client.call("acl", "setuser", "u", "db=0,1,2,3")
    assert client.answer("get", "k") == b"0"
    assert client.answer(*request_.split()) == b"OK" and client.answer("get", "k") is None


@pytest.mark.parametrize("rule", ["db=", "db=x", "db=1,", "db=-1", "db=99999999999"])
def test_an_invalid_list_leaves_the_databases_as_they_were(rule):
    client = new_client()
    client.call("acl", "setuser", "u", "~*", "+@all", "db=1")
    assert client.call("acl", "setuser", "u", rule).is_error
    assert client.answer("acl", "dryrun", "u", "select", 2).endswith(b"no permissions to access database 2")
