"""Two servers never write to one append only file; with different file names they may share a directory."""

import pytest
import redis

import gossamer


def serve(directory, process, **directives):
    return gossamer.Server(process=process, dir=directory, **{"appendonly": True, **directives})


@pytest.mark.processes
@pytest.mark.parametrize(("first", "second"), [(False, False), (True, False), (False, True)])
def test_a_second_server_is_refused_until_the_first_is_dead(tmp_path, first, second):
    # Under everysec, a write waits in memory while a sync runs, and the rewrite starts one.
    with serve(tmp_path, first, appendfsync="always") as owner:
        owner.execute("SET", "a", 1)
        with pytest.raises(Exception, match="in use by another server"):
            serve(tmp_path, second).start()
        owner.execute("BGREWRITEAOF")
        owner.execute("SET", "b", 2)
        owner.kill()
        with serve(tmp_path, second) as successor:
            assert successor.execute("MGET", "a", "b") == [b"1", b"2"]


def test_a_running_server_cannot_begin_to_write_to_anothers_file(tmp_path):
    with serve(tmp_path, False) as owner, serve(tmp_path, False, appendonly=False) as other:
        owner.execute("SET", "a", 1)
        for words in ("CONFIG SET appendonly yes", "BGREWRITEAOF"):
            with pytest.raises(redis.ResponseError):
                other.client().execute_command(words)
        owner.restart()
        assert owner.execute("GET", "a") == b"1"
        owner.execute("CONFIG", "SET", "appendonly", "no")
        owner.clock.shift(1)
        assert other.client().config_set("appendonly", "yes")


@pytest.mark.parametrize("directive", ["appendfilename", "appenddirname"])
def test_servers_with_different_names_share_a_directory(tmp_path, directive):
    with serve(tmp_path, False) as one, serve(tmp_path, False, **{directive: "other"}) as two:
        for number, server in enumerate((one, two)):
            server.execute("SET", "a", number)
            server.execute("BGREWRITEAOF")
        for number, server in enumerate((one, two)):
            server.restart()
            assert int(server.execute("GET", "a")) == number
