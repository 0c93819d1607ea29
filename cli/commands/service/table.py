"""Lists services and prints their table, for ``service ls`` and ``stack services``."""

from __future__ import annotations

from typing import TYPE_CHECKING

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.output import Row, emit, list_rows, natural, truncated_id
from pyswarm.cli.specs.domains import served_domains
from pyswarm.cli.specs.mode import completions_of, mode_of
from pyswarm.cli.specs.ports import published_ports
from pyswarm.cli.specs.schedule import next_run
from pyswarm.cli.tasks.canaries import awaits_promotion, wait_text
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.cli.tasks.table import short_image

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, ServiceStatus
    from pyswarm.cli.api.types.specs import ServiceSpec

_COLUMNS = {
    "ID": "ID", "Name": "NAME", "Mode": "MODE", "Replicas": "REPLICAS", "Image": "IMAGE", "Ports": "PORTS",
    "Domains": "DOMAINS", "NextRun": "NEXT RUN",
}  # fmt: skip
_OPTIONAL = ("Domains", "NextRun")


def list_services(client: Client, filters: dict[str, list[str]], quiet: bool) -> list[Service]:
    """Fetches the services that match ``filters``. Their task counts are included, unless ``quiet`` says that only
    ids are shown.
    """
    return client.listed("services", filters, **({} if quiet else {"status": "true"}))


def print_services(services: list[Service], quiet: bool, form: str | None) -> None:
    """Prints the services, sorted by name."""
    services.sort(key=lambda s: natural(s["Spec"]["Name"]))
    if quiet:
        for service in services:
            emit(truncated_id(service["ID"]))
        return
    rows: list[Row] = []
    for service in services:
        spec = service["Spec"]
        replicas = _stopped(spec) if is_stopped(service) else _replicas(spec, service["ServiceStatus"])
        rows.append(
            {
                "ID": truncated_id(service["ID"]),
                "Name": spec["Name"],
                "Mode": mode_of(spec).replace("-", " "),
                "Replicas": f"{replicas} ({wait_text(service)})" if awaits_promotion(service) else replicas,
                "Image": short_image(spec["TaskTemplate"]["ContainerSpec"]["Image"]),
                "Ports": published_ports(service),
                "Domains": ", ".join(served_domains(service)),
                "NextRun": next_run(service),
            }
        )
    # Without domains and schedules the table is Docker's, which scripts read.
    unused = {column for column in _OPTIONAL if not any(row[column] for row in rows)}
    shown = [column for column in _COLUMNS if column not in unused]
    list_rows(rows, _COLUMNS, form, shown)


def _stopped(spec: ServiceSpec) -> str:
    """Returns the REPLICAS cell of a stopped service, such as ``0/3 (stopped)``, where 3 is the configured number
    of replicas. For global services and jobs the cell is ``0/0 (stopped)``.
    """
    replicated = spec["Mode"].get("Replicated")
    return f"0/{replicated['Replicas'] if replicated else 0} (stopped)"


def _replicas(spec: ServiceSpec, status: ServiceStatus) -> str:
    """Returns the REPLICAS cell of a service, such as ``2/3`` for running and desired tasks. A job's completions,
    or a limit per node, follow in parentheses.
    """
    mode, desired = mode_of(spec), status["DesiredTasks"]
    text = f"{status['RunningTasks']}/{desired}"
    completed = status.get("CompletedTasks", 0)
    if mode == "replicated-job":
        return f"{text} ({completed}/{completions_of(spec)} completed)"
    if mode == "global-job":
        return f"{text} ({completed}/{desired + completed} completed)"
    most = (spec["TaskTemplate"].get("Placement") or {}).get("MaxReplicas", 0)
    return f"{text} (max {most} per node)" if mode == "replicated" and most else text
