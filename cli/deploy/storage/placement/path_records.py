"""Says which of the host paths that a group of services bind-mounts get a record, and which do not. Pure.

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
    """Tells which of the paths that a group of services bind-mounts on ``host`` have a record after this ``up``,
    and which do not.
    """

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
        """Returns the host paths that get a record in this ``up``, without those inside another recorded path."""
        paths = []
        for path in sorted(self._recorded):
            is_inner = any(is_below(path, outer) for outer in self._recorded)
            if not is_inner and not self.host.details(path).record:
                paths.append(path)
        return paths

    def unrecorded_paths(self) -> dict[str, bool]:
        """Returns the services' host paths that will have no record, not even as part of a directory, each with
        whether it is written.

        Only a pin can keep the services with these paths. A path that is labelled as a cache and that only one
        service uses is left out, as its data may be lost.
        """
        unrecorded = set()
        for mount in self._mounts:
            may_be_lost = mount.is_cache and self._is_private(mount)
            if not self._is_covered(mount) and not may_be_lost:
                unrecorded.add(mount.path)
        return {path: is_written for path, is_written in self.group.paths.items() if path in unrecorded}

    def uses_of(self, key: str) -> dict[str, PathUse] | None:
        """Returns, by path, how the service ``key`` uses recorded paths: whether it writes there, and with which
        options. That becomes a label of the service. Returns None if the service needs no such label.
        """
        uses: dict[str, PathUse] = {}
        mounts = [mount for mount in self._mounts if mount.service == key]
        for mount in mounts:
            if mount.is_wanted and mount.path in self._recorded:
                uses[mount.path] = PathUse(options=mount.options)
            elif self._is_covered(mount):
                uses.setdefault(mount.path, PathUse(is_written=False))
            elif mount.is_cache and mount.left_out:
                # The path gets no record, but a drill has to know that it may start empty.
                uses[mount.path] = PathUse(is_written=False, options=mount.options)
        # The managers give up the record of an excluded path only if a label tells them to, even an empty one.
        excludes_path = any(mount.is_excluded for mount in mounts)
        return uses if uses or excludes_path else None

    def mounts_without_backups(self) -> list[HostPath]:
        """Returns the bind mounts whose paths should have backups according to the Compose file, but will have no
        record.
        """
        return [mount for mount in self._mounts if mount.is_wanted and mount.path not in self._recorded]

    def left_out_notice_of(self, mount: HostPath) -> str:
        """Returns the notice that the mount's path gets no backups, with the reason: what the host has reported,
        or a symbolic link that leads out of a tracked directory. Empty if no reason is known.
        """
        why = self.host.details(mount.path).left_out
        if not why and mount.path in self._linked_from:
            outer = self._linked_from[mount.path]
            why = f"leads out of {outer} by a symbolic link; mount the link's target instead"
        return left_out_notice(mount.path, why) if why else ""

    def labels_that_unpin(self, scarce_paths: set[str]) -> list[str]:
        """Returns the labels that the user could add so that the services need no placement constraint for their
        host paths, and the paths that the managers track can fail over.

        ``scarce_paths`` are the paths that only some hosts have. The result is empty if none of the paths is to be
        tracked, or if no labels would help.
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
        """Returns the host paths that should have a record, and that have one on the host already or, with
        ``may_add``, can get one.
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

        A backup or a move of the directory contains only the link, and not the path's files.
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
        """Returns whether, after this ``up``, the mount's files lie in a recorded path."""
        if mount.path in self._linked_from:
            return False
        record = self.host.details(mount.path).record
        loses_record = bool(mount.left_out) and record == mount.path
        if record and not loses_record:
            return True
        return any(is_within(mount.path, outer) for outer in self._recorded)

    def _is_private(self, mount: HostPath) -> bool:
        """Returns whether none of the other services that share the host bind-mounts the mount's path, or a path
        inside or above it. Only the services in ``self.group`` are compared.
        """
        for other in self._mounts:
            overlaps = is_within(mount.path, other.path) or is_within(other.path, mount.path)
            if overlaps and other.service != mount.service:
                return False
        return True


def _may_add_records(facts: PlacementFacts, group: ServiceGroup, host: PlacementHost) -> bool:
    """Returns whether this ``up`` may have the managers record the paths that the services in ``group`` mount on
    the host.
    """
    # A host that does not answer cannot take a record, so a group that is pinned to it keeps the pin.
    if host.error and facts.pin_of(group):
        return False
    return any(facts.wanted[name].claims_data for name in facts.wanted_names(group))
