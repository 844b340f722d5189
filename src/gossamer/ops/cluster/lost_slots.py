"""The slots that `fix` gives to a node which lacks their keys, and the command that restores those keys.

Once a slot is covered, nothing in the cluster shows that it has lost its keys. So the slots are written to a journal
before they are covered. It remains until a run succeeds, and each run reports the slots of the earlier ones too.
"""

from __future__ import annotations

from collections.abc import Iterable

from gossamer.ops.cluster.plan import Journal
from gossamer.ops.cluster.view import ClusterView, ranges_of, ranges_text
from gossamer.ops.common.commands import restore_command
from gossamer.ops.common.session import Session


class LostSlots:
    def __init__(self, session: Session, view: ClusterView) -> None:
        self.session = session
        self.view = view
        # Any node may be named in the next run, so the journal is found by the IDs of the nodes.
        self.node_ids = sorted(member.node_id for member in view.members)
        self.journal = Journal("lost-slots", self.node_ids, session.options.journal)
        earlier = self.journal.take_over(
            lambda content: any(node_id in self.node_ids for node_id in list_in(content, "node_ids", str))
        )
        # An earlier run may have ended before it covered a slot. Either this run decides about that slot again, or
        # a node of the lost shard has come back with its keys.
        self.lost_node_ids = set(list_in(earlier, "lost_node_ids", str))
        others = [member for member in view.primaries() if member.node_id not in self.lost_node_ids]
        covered = {slot for member in others for slot in member.slots()}
        self.empty = set(list_in(earlier, "empty", int)) & covered  # no node that answered had a key of them
        self.partial = set(list_in(earlier, "partial", int)) & covered  # such a node had some keys
        self.earlier_run = str(earlier.get("begun")) if self.empty or self.partial else ""  # its time

    def record(self, empty: Iterable[int] = (), partial: Iterable[int] = ()) -> None:
        """Call this before the slots are covered."""
        self.empty.update(empty)
        self.partial.update(partial)
        if not self.empty and not self.partial:
            return
        for node in self.view.absent:
            if self.view.top_of(node.node_id) not in self.node_ids:  # not a replica of a healthy shard
                self.lost_node_ids.add(node.node_id)
        self.journal.write(
            {
                "node_ids": self.node_ids,
                "lost_node_ids": sorted(self.lost_node_ids),
                "empty": sorted(self.empty),
                "partial": sorted(self.partial),
            }
        )

    def report(self) -> None:
        """Print the slots with their commands, and add them to the JSON document."""
        session = self.session
        session.document["slots_without_data"] = list(map(list, ranges_of(self.empty)))
        session.document["slots_with_partial_data"] = list(map(list, ranges_of(self.partial)))
        if not self.empty and not self.partial:
            return
        if session.options.dry_run:
            verb = "would be"
        elif (self.empty | self.partial).isdisjoint(self.view.uncovered()):
            verb = "were"
        else:
            verb = "are being"
        if self.earlier_run:
            session.print_line(
                f"*** This list includes the slots of the unfinished run of {self.earlier_run}."
            )
        for slots, how in (
            (self.empty, "without data"),
            (self.partial, "with only the keys that other nodes had of them"),
        ):
            if slots:
                command = restore_command("STORE", self.view.members[0], "--slots", ranges_text(slots))
                session.print_line(f"*** Slots {ranges_text(slots)} {verb} covered {how}.")
                session.print_line(
                    "*** When the cluster is up, this adds their missing keys from a backup, and overwrites nothing:"
                )
                session.print_line(f"    {session.printer.line(command)}")
        session.print_line(
            "*** Replace STORE with the location of your backups. If one was made after the loss, name the one before "
            "it, as STORE/NAME. With an archive of `backup follow`, add --to with the last time before the loss."
        )


def list_in[Item](content: dict[str, object], name: str, kind: type[Item]) -> list[Item]:
    """A list in a journal; empty if the journal lacks it or is damaged."""
    found = content.get(name)
    return [each for each in found if isinstance(each, kind)] if isinstance(found, list) else []
