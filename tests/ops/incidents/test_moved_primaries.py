"""A primary runs at a new address, and its replica or its Sentinels still know the old one."""

import pytest

from support.servers import free_port, wait_until
from support.systems.sentinels import DOWN_AFTER_MS, NAME, SentinelGroup, stays_down
from support.timeouts import PATIENT_MS
from support.tools.data_path import at, do
from support.tools.incidents import examination, in_step
from support.tools.plans import ProcessOperator
from support.tools.secured import PASSWORD
from support.tools.system_incidents import QUICK, REDIS, VALKEY, mainly_on, replicated

AOF = ["--appendonly", "yes"]


def plan_of(*targets):
    """The one plan that has steps."""
    with in_step(lambda: None):
        [plan] = [each for each in examination(targets)[2] if each["steps"]]
    return plan


def changes_in(plan):
    """The commands, starts and stops of a plan."""
    actions = [step["command"] or step["action"]["name"] for step in plan["steps"]]
    return [each for each in actions if each not in ("task", "run-doctor", "keep-changes")]


def move(primary, replica):
    wait_until(lambda: do(primary, "SET before 1", "WAIT 1 100") == 1)
    primary.terminate()
    replica.wait_for_info(master_link_status="down")
    primary.port = free_port()
    primary.start()
    wait_until(lambda: primary.value("SET", "after", 1) == b"OK")


def follow_move(plan, *servers, is_proven=False):
    assert plan["causes"][0]["kind"] == ("announced" if is_proven else "down"), plan
    values = {"SERVER_PASSWORD": PASSWORD, str(DOWN_AFTER_MS): str(PATIENT_MS)}
    operator = ProcessOperator(servers, values=values)
    operator.true_conditions.add("primary-moved")
    operator.follow([plan])


def check_data(primary, replica):
    replica.wait_for_info(master_link_status="up", master_port=primary.port)
    for server in (primary, replica):
        wait_until(lambda each=server: each.value("MGET", "before", "after") == [b"1", b"1"])


@pytest.mark.processes
@mainly_on(REDIS)
@pytest.mark.parametrize("has_restarted", [False, True])
def test_a_replica_is_pointed_at_the_primary_that_continues_its_history(stack, product, has_restarted):
    primary, replica = replicated(stack, product)
    move(primary, replica)
    if has_restarted:
        replica.terminate()
        replica.start()
    plan = plan_of(at(replica), at(primary))
    [relink] = changes_in(plan)
    assert relink.endswith(f"REPLICAOF 127.0.0.1 {primary.port}")
    follow_move(plan, primary, replica, is_proven=True)
    check_data(primary, replica)


@pytest.mark.processes
@mainly_on(VALKEY)
@pytest.mark.parametrize("has_restarted", [False, True])
def test_nothing_is_changed_beside_a_primary_that_has_dropped_its_history(stack, product, has_restarted):
    primary, replica = replicated(stack, product, 1, AOF)
    move(primary, replica)
    if has_restarted:
        replica.terminate()
        replica.start()
    plan = plan_of(at(replica), at(primary))
    assert not changes_in(plan)
    follow_move(plan, primary, replica)
    do(replica, "SAVE", f"REPLICAOF 127.0.0.1 {primary.port}")  # as the manual says
    check_data(primary, replica)


@pytest.mark.processes
@mainly_on(REDIS)
@pytest.mark.parametrize("options", [[], AOF], ids=["snapshot", "aof"])
def test_sentinels_learn_the_new_address_and_no_plan_promotes_the_replica(stack, product, options):
    arguments = [*QUICK, *options, "--replica-priority", "0"]  # which rules out a failover
    group = SentinelGroup([product], [product] * 2, 1, server_arguments=arguments)
    stack.enter_context(group).wait_ready()
    (primary, replica), [sentinel] = group.servers, group.sentinels
    move(primary, replica)
    do(sentinel, f"SENTINEL SET {NAME} down-after-milliseconds {DOWN_AFTER_MS}")
    wait_until(lambda: stays_down(sentinel.state("SENTINEL", "MASTER", NAME)))
    targets = f"sentinel://{at(sentinel)}/{NAME}", at(primary), at(replica)
    with in_step(lambda: None):
        plan = examination(targets)[2][0]
    assert not {"start", "stop"} & {*changes_in(plan)} and "gossamer failover" not in str(plan)
    follow_move(plan, primary, replica, is_proven=not options)
    assert sentinel.state("SENTINEL", "MASTER", NAME)["port"] == str(primary.port)
    if options:
        with in_step(lambda: None):
            [plan] = [each for each in examination(targets)[2] if each["system"] == at(replica)]
        assert not changes_in(plan)
        follow_move(plan, primary, replica)
        do(replica, "SAVE", f"REPLICAOF 127.0.0.1 {primary.port}")
    check_data(primary, replica)


@pytest.mark.processes
@mainly_on(VALKEY)
def test_two_idle_primaries_that_have_diverged_are_not_healthy(stack, product):
    primary, replica = replicated(stack, product)
    do(replica, "REPLICAOF NO ONE")
    do(primary, "SET left 1")
    with in_step(lambda: None):
        assert not any(plan["steps"] for plan in examination([at(primary), at(replica)])[2])
    do(replica, "SET right 1")
    plan = plan_of(at(primary), at(replica))
    assert plan["causes"][0]["kind"] == "two-primaries" and not changes_in(plan)
    ProcessOperator([primary, replica]).follow([plan])
    assert (primary.value("GET", "left"), replica.value("GET", "right")) == (b"1", b"1")
