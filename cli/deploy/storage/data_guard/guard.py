"""The steps that guard services' data against a change of image or name: gather the facts, then decide."""

from collections.abc import Iterable, Mapping, Sequence

from pyswarm.cli.api.client import Client
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
from pyswarm.cli.deploy.stack.service_request import ServiceRequest
from pyswarm.cli.deploy.storage.data_guard.decide import GuardDecision, decide, require_answer
from pyswarm.cli.deploy.storage.data_guard.facts import ProjectFacts
from pyswarm.cli.deploy.storage.data_guard.gather import service_facts
from pyswarm.cli.shared.output import warn
from pyswarm.common.docker.image_volumes import RemountedVolume
from pyswarm.common.text import escaped


def guard_services(
    client: Client,
    project: ProjectFacts,
    snapshot: ProjectSnapshot,
    requests: Iterable[ServiceRequest],
    earlier_moves: Mapping[str, Sequence[RemountedVolume]],
) -> GuardDecision:
    """Finds the data that the requested services would start without, and returns the decision on what becomes of
    it.

    The services are those that are created or get another image, or whose image an earlier ``up`` could not read.
    It may pull images and print warnings, and changes nothing else. Raises CliError if the user has to choose
    ``--keep-data`` or ``--start-empty`` first, if that choice cannot be carried out, or if it is unclear which
    service was renamed.
    """
    services = []
    for request in requests:
        services.append(service_facts(client, project, snapshot, request, earlier_moves[request.spec["Name"]]))
    decision = decide(project, services)
    warn(None, [escaped(warning) for warning in decision.warnings])
    require_answer(project, decision)
    return decision
