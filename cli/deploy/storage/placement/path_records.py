"""Says which of a group's paths are recorded as volumes on its host, and which stay without a record. Pure.

A record keeps a service with its data, gives the data backups, and lets both move. The record of a directory
covers the paths below it, except those to which a symbolic link leads out of the directory.
"""

from pyswarm.cli.composefile.cluster.mounts.host_paths import HostPath
from pyswarm.cli.composefile.cluster.mounts.storage import ServiceGroup
from pyswarm.cli.deploy.storage.placement.facts import PlacementFacts, PlacementHost
from pyswarm.cli.deploy.storage.placement.messages import left_out_notice
from pyswarm.common.docker.path_labels import CACHE, INCLUDE, path_label
from pyswarm.common.docker.recorded_paths import PathUse, is_below, is_within


class PathRecords:
    """Tells which of a group's paths are recorded as volumes on ``host`` after this ``up``, and which are not."""

    def __init__(self, facts: PlacementFacts, group: ServiceGroup, host: PlacementHost) -> None:
        self.group = group
        self.host = host
        self._mounts = [
            mount
            for mount in facts.storage.host_paths
            if mount.service in group.services and mount.path in group.paths
        ]
        recordable = self._recordable_paths(may_add=_may_add_records(facts, group, host))
        #: The recorded directory out of which a symbolic link leads to a path, by that path.
        self._linked_from = self._paths_behind_links(recordable)
        #: The paths that have a record, or get one in this ``up``.
        self._recorded = recordable - self._linked_from.keys()

    def new_paths(self) -> list[str]:
        """Returns the paths that get a record in this ``up``, without those that another record covers."""
        paths = []
        for path in sorted(self._recorded):
            is_inner = any(is_below(path, outer) for outer in self._recorded)
            if not is_inner and not self.host.details(path).record:
                paths.append(path)
        return paths

    def unrecorded_paths(self) -> dict[str, bool]:
        """Returns the group's paths that no record covers, each with whether it is written.

        Only a constraint can keep the group with these paths. A cache that only one service uses is left out, as
        it may be lost.
        """
        unrecorded = set()
        for mount in self._mounts:
            may_be_lost = mount.is_cache and self._is_private(mount)
            if not self._is_covered(mount) and not may_be_lost:
                unrecorded.add(mount.path)
        return {path: is_written for path, is_written in self.group.paths.items() if path in unrecorded}

    def uses_of(self, key: str) -> dict[str, PathUse] | None:
        """Returns how a service uses recorded paths, for its label. None if the service needs no such label."""
        uses: dict[str, PathUse] = {}
        mounts = [mount for mount in self._mounts if mount.service == key]
        for mount in mounts:
            if mount.is_wanted and mount.path in self._recorded:
                uses[mount.path] = PathUse(options=mount.options)
            elif self._is_covered(mount):
                uses.setdefault(mount.path, PathUse(is_written=False))
        # The managers give up the record of an excluded path only if a label tells them to, even an empty one.
        excludes_path = self.host.can_record_paths and any(mount.is_excluded for mount in mounts)
        return uses if uses or excludes_path else None

    def mounts_without_backups(self) -> list[HostPath]:
        """Returns the mounts whose paths the Compose file wants to have recorded, but which get no record."""
        return [mount for mount in self._mounts if mount.is_wanted and mount.path not in self._recorded]

    def left_out_notice_of(self, mount: HostPath) -> str:
        """Returns why the host cannot record the mount's path, as a notice. Empty if the host gave no reason."""
        why = self.host.details(mount.path).left_out
        if not why and mount.path in self._linked_from:
            outer = self._linked_from[mount.path]
            why = f"leads out of {outer} by a symbolic link; mount the link's target instead"
        return left_out_notice(mount.path, why) if why else ""

    def labels_that_unpin(self, scarce_paths: set[str]) -> list[str]:
        """Returns the labels that the user could add so that the group needs no constraint, and its recorded paths
        can fail over.

        ``scarce_paths`` are the paths that only some hosts have. The result is empty if no labels would help.
        """
        if not self._recorded:
            return []
        unrecorded = self.unrecorded_paths()
        labels = {}
        for mount in self._mounts:
            if mount.path not in unrecorded:
                continue
            is_written = unrecorded[mount.path]
            if not is_written and mount.path not in scarce_paths:
                continue
            if mount.has_data and mount.left_out and self._is_private(mount):
                labels[mount.path] = path_label(mount.target, CACHE)
            elif not is_written and not mount.left_out and mount.path not in self._linked_from:
                labels[mount.path] = path_label(mount.target, INCLUDE)
            elif mount.has_data or not is_written:
                return []
        return list(labels.values())

    def _recordable_paths(self, *, may_add: bool) -> set[str]:
        """Returns the paths that should be recorded, and that have a record on the host or, with ``may_add``, can
        get one.
        """
        paths = set()
        for mount in self._mounts:
            details = self.host.details(mount.path)
            if mount.is_wanted and (details.record or (may_add and not details.left_out)):
                paths.add(mount.path)
        return paths

    def _paths_behind_links(self, recordable: set[str]) -> dict[str, str]:
        """Returns the mounted paths to which a symbolic link leads out of a recorded directory, each with that
        directory.

        The directory's record contains only the link, and not the path's files.
        """
        linked_from = {}
        for mount in self._mounts:
            details = self.host.details(mount.path)
            if details.record == mount.path:
                continue
            for outer in details.outside_of:
                if outer == details.record or outer in recordable:
                    linked_from[mount.path] = outer
        return linked_from

    def _is_covered(self, mount: HostPath) -> bool:
        """Returns whether a record contains the mount's files after this ``up``."""
        if mount.path in self._linked_from:
            return False
        record = self.host.details(mount.path).record
        loses_record = bool(mount.left_out) and record == mount.path
        if record and not loses_record:
            return True
        return any(is_within(mount.path, outer) for outer in self._recorded)

    def _is_private(self, mount: HostPath) -> bool:
        """Returns whether no other service of the group sees any of the mount's files."""
        for other in self._mounts:
            overlaps = is_within(mount.path, other.path) or is_within(other.path, mount.path)
            if overlaps and other.service != mount.service:
                return False
        return True


def _may_add_records(facts: PlacementFacts, group: ServiceGroup, host: PlacementHost) -> bool:
    """Returns whether this ``up`` may give the group's paths new records on the host."""
    if not host.can_record_paths:
        return False
    # A host that does not answer cannot take a record, so a group that is pinned to it keeps the pin.
    if host.error and facts.pin_of(group):
        return False
    return any(facts.wanted[name].claims_data for name in facts.wanted_names(group))
