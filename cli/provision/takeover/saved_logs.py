"""Has the hosts save the logs of Docker Swarm's tasks, whose containers go when the engines leave Docker Swarm."""

from pyswarm.cli.provision.takeover.inventory import is_task_container
from pyswarm.cli.provision.takeover.journal import Journal
from pyswarm.cli.provision.takeover.machine import Machine
from pyswarm.cli.provision.takeover.record import Member
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import warn
from pyswarm.common.docker.labels import SERVICE_ID_LABEL, STACK_LABEL

#: How many logs one request saves, so that a slow engine does not make the request time out.
_BATCH = 16


def save_logs(journal: Journal) -> None:
    """Saves the logs of all containers that the hosts have for the services which move. A repetition reads only
    the containers that have run since. A failure is only a warning, as the services may be waiting.
    """
    stacks = {s.id: (s.spec.get("Labels") or {}).get(STACK_LABEL, "") for s in journal.inventory.services}

    def save(machine: Machine, _: Member) -> list[str]:
        failures: list[str] = []
        try:
            listed = filter(is_task_container, machine.engine.get("/containers/json", all="1"))
            services = ((container["Id"], container["Labels"].get(SERVICE_ID_LABEL)) for container in listed)
            wanted = [(container_id, stacks[service]) for container_id, service in services if service in stacks]
            for start in range(0, len(wanted), _BATCH):
                body = {"Stacks": dict(wanted[start : start + _BATCH])}
                failures += machine.swarm.post("/pyswarm/move-in/logs", body)["Failures"]
        except CliError as exc:
            failures.append(str(exc))
        return [f"not all logs of Docker Swarm on {machine.hostname} are saved: {text}" for text in failures[:1]]

    warn(None, [warning for warnings in journal.each(save) for warning in warnings])
