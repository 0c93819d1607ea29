"""Keeps what nodes have last reported about their DRBD copies of volumes, in the leader's memory only. Pure."""

from collections.abc import Iterable, Iterator

from pyswarm.common.types import Volume
from pyswarm.common.types.synchronous import DrbdConnection, DrbdDisk, Synchronous, SyncReport
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import is_gone
from pyswarm.manager.volume_data.roles.decisions import GroupMember

#: How long an error must last before it counts. A step that fails may work a moment later, as while a host waits
#: for its replication address.
ERROR_GRACE_S = 30.0


class NodeReports:
    """The latest report of each node about its DRBD copies of volumes, and since when each copy has had errors."""

    def __init__(self) -> None:
        self._by_node: dict[str, dict[str, SyncReport]] = {}
        #: By node ID and uid: when the copy's present errors began, and the latest error.
        self._errors: dict[str, dict[str, tuple[float, str]]] = {}

    def __bool__(self) -> bool:
        return bool(self._by_node)

    def clear(self) -> None:
        """Forgets all nodes' reports about their DRBD copies, and the errors in them."""
        self._by_node, self._errors = {}, {}

    def put(self, node_id: str, reports: Iterable[SyncReport], now_s: float) -> bool:
        """Replaces all of a node's reports about its DRBD copies of volumes. Returns whether they have changed."""
        before, new = self._by_node.pop(node_id, {}), {report.uid: report for report in reports}
        known = self._errors.pop(node_id, {})
        if new:
            self._by_node[node_id] = new
            errors = ((uid, text) for uid, report in new.items() if (text := _error(report)))
            self._errors[node_id] = {uid: (known.get(uid, (now_s, ""))[0], text) for uid, text in errors}
        return new != before

    def get(self, node_id: str, uid: str) -> SyncReport | None:
        """Returns the node's latest report about its DRBD copy of the volume with that ``uid``, or None if there
        is none.
        """
        return self._by_node.get(node_id, {}).get(uid)

    def all(self) -> Iterator[tuple[str, SyncReport]]:
        """Yields each node's latest report about each of its DRBD copies, as (node ID, report)."""
        return ((node_id, report) for node_id, reports in self._by_node.items() for report in reports.values())

    def lasting_error(self, node_id: str, uid: str, now_s: float, for_s: float = ERROR_GRACE_S) -> str:
        """Returns the latest error of the node's DRBD copy of the volume ``uid`` if it has had errors for
        ``for_s`` without a break, and else an empty text.
        """
        since_s, text = self._errors.get(node_id, {}).get(uid, (now_s, ""))
        return text if now_s - since_s >= for_s else ""

    def lost_primaries(self, view: View) -> set[str]:
        """Returns the IDs of the nodes that are the DRBD primary of a volume whose standby counts as having every
        write, but reports that it is not connected.
        """
        node_ids = set()
        for volume in view.volumes.values():
            state = volume.replication.synchronous
            if state is None or not state.is_current:
                continue
            standby = self.get(state.roles.standby_id, volume.uid)
            if standby is not None and standby.copy.connection is not DrbdConnection.CONNECTED:
                node_ids.add(state.roles.primary_id)
        return node_ids

    def member(self, view: View, volume: Volume, wanted_standby_id: str = "") -> GroupMember:
        """Returns the volume's stored DRBD roles together with its two hosts' reports and whether they are down,
        as the input from which ``roles.decisions`` decides the next roles.
        """
        state = volume.replication.synchronous or Synchronous()
        roles = state.roles
        return GroupMember(
            state,
            primary=self.get(roles.primary_id, volume.uid),
            standby=self.get(roles.standby_id, volume.uid),
            is_primary_down=is_gone(view, roles.primary_id),
            is_standby_down=is_gone(view, roles.standby_id),
            is_wanted=volume.settings.is_synchronous,
            wanted_standby_id=wanted_standby_id,
        )


def _error(report: SyncReport) -> str:
    if report.copy.error:
        return report.copy.error
    return "its disk has failed" if report.copy.disk is DrbdDisk.DISKLESS else ""
