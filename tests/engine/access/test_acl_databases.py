"""The ACL rules that restrict a user to some databases."""

import pytest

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
