"""Finds the host paths whose backups could not be restored to the same place, for the status. Pure."""

from collections.abc import Iterator

from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.missing_nodes import last_known
from pyswarm.manager.monitoring.status.wording import instruction
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.links import has_changed_link
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.operations.restorability import PathReports, why_backups_are_not_restorable


def unrestorable_problems(view: View, reports: PathReports) -> Iterator[Problem]:
    """Yields a warning for each bind-mounted host path that the swarm backs up like a volume, and whose backups
    could not be restored in place on its host. ``reports`` are the nodes' last answers about the paths.

    The paths of a node that was removed or has not answered are left out. So is a path whose restore is
    incomplete, and a missing path unless a symbolic link to it has changed.
    """
    for record in view.volumes.values():
        node = view.nodes.get(record.node_id)
        if not is_path(record.spec.name) or record.id not in reports or node is None:
            continue
        if Dataset(record).is_partial:
            continue
        # A missing path has a problem of its own, whose remedy works only if the link is accepted.
        if Dataset(record).is_missing_on_host and not has_changed_link(record, reports[record.id]):
            continue
        refusal = why_backups_are_not_restorable(view, record, reports)
        if refusal is None or refusal.is_unknown:
            continue
        hostname = hostname_of(view, record)
        problem = Problem(
            severity=Severity.WARNING,
            kind="volume",
            subject_id=record.id,
            aspect="unrestorable",
            name=on_host(hostname, record.spec.name),
            title=f"The backups of {record.spec.name} cannot be restored in place on {hostname}",
            cause=f"A restore would be refused, as {refusal.cause}.",
            remedy=instruction(refusal.remedy),
        )
        yield last_known(node, problem)


def recorded_path_reports(view: View, present: PathReports, earlier: PathReports) -> PathReports:
    """Returns the nodes' last answers about their recorded paths. A node that does not answer keeps its
    ``earlier`` answer.
    """
    kept = {record_id: report for record_id, report in earlier.items() if record_id in view.volumes}
    return kept | {record_id: report for record_id, report in present.items() if record_id in view.volumes}
