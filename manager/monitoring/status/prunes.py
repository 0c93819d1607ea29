"""Finds the volumes and images of services that a prune on Docker Engine would delete, for the status. Pure."""

from collections.abc import Collection, Iterator, Mapping

from pyswarm.common.text import abridged
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.missing_nodes import last_known
from pyswarm.manager.monitoring.status.wording import MAX_NAMED
from pyswarm.manager.tasks.images.saving import SavingNeed


def keeper_problems(view: View, faults: Mapping[str, str]) -> Iterator[Problem]:
    """Yields a warning for each node whose keeper cannot start. ``faults`` has the errors by node ID."""
    for node_id, fault in faults.items():
        if (node := view.nodes.get(node_id)) is not None:
            problem = Problem(
                severity=Severity.WARNING,
                kind="node",
                subject_id=node.id,
                aspect="keeper",
                name=node.display_name,
                title=f"A prune on node {node.display_name} can delete volumes of services",
                cause="The container pyswarm-keeper, which protects them, cannot start.",
                detail=fault,
                remedy="Fix the engine's error, and prune no volumes there until this warning is gone.",
            )
            yield last_known(node, problem)


def unsaved_image_problems(view: View, unmet: Collection[SavingNeed]) -> Iterator[Problem]:
    """Yields one warning for all services in the view whose images the hosts cannot save."""
    visible = [need for need in unmet if view.services.by_name(need.service) is not None]
    services = sorted({need.service for need in visible})
    node_ids = {need.node_id for need in visible}
    hosts = sorted(node.display_name for node in map(view.nodes.get, node_ids) if node is not None)
    if hosts:
        yield Problem(
            severity=Severity.WARNING,
            kind="swarm",
            subject_id="unsaved-images",
            name="images",
            title="A prune can delete images that may be in no registry",
            cause=f"The images of {abridged(services, MAX_NAMED)} could not be saved outside Docker Engine.",
            remedy=(
                f"Free disk space on {abridged(hosts, MAX_NAMED)}: saving needs twice an image's size, plus 15% "
                "of the disk (from 1 to 15 GiB). If there is that much, see the log of pyswarmd."
            ),
        )
