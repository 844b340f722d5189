"""Which node of a cluster fails at which step. A node's name is the letter of its shard and a number."""

from sim.tools.faults import HARMLESS_FAULTS, ITERATION_FAULTS, Fault, is_request
from sim.tools.scenario import Scenario


class ClusterScenario(Scenario):
    """The `victims` fail at every request. Each other node fails at its own steps."""

    followers = ()  # replicas, which also fail at the requests to their shard
    twins = ()  # nodes whose steps repeat those of another node
    repeats = 1
    is_for_doctor = True

    def step_in(self, data):
        step = super().step_in(data)
        return "" if "SYNCSLOTS" in step else step  # SYNCSLOTS CAPA only asks

    def follow_advice(self, run):
        if "wait two node timeouts" in run.text:
            self.world.sleep(2 * self.world.failure_s)
        super().follow_advice(run)

    def fault_count(self):
        """A restart counts for nothing. After a lag, a second fault can lose what the replica lacks."""
        return sum(fault.kind not in ("delay", "restart") for fault in self.injector.caused)

    def has_only_harmless_faults(self):
        return all(fault.kind in ("delay", *HARMLESS_FAULTS) for fault in self.injector.caused)

    @classmethod
    def faults_at(cls, step):
        name = step.split()[0]
        if name in cls.twins:
            return []
        if is_request(step):
            others = [name, *(each for each in cls.followers if each[0] == name[0])]
            # The failover or lag of a victim is that of its shard.
            kinds = ("crash", "kill", "freeze", "isolate", "restart")
        else:
            others, kinds = [name], ITERATION_FAULTS
        return super().faults_at(step) + [
            Fault(kind, other, step)
            for other in dict.fromkeys(others)
            for kind in kinds
            if other not in cls.victims and kind in cls.server_faults
        ]
