"""The problems of targets that notifications do not reach. Pure."""

from collections.abc import Iterator

from pyswarm.common.command_lines import command_line, quoted_command
from pyswarm.common.types.notify import HEARTBEAT, failure_id
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import sentence


def delivery_problems(view: View) -> Iterator[Problem]:
    """One for each target whose deliveries keep failing."""
    for target in view.cluster.notifications.targets if view.cluster is not None else ():
        if not target.error:
            continue
        title = f"Notifications to {target.name} fail"
        setter = quoted_command("pyswarm notify add", target.name, "URL")
        if target.name == HEARTBEAT:
            title, setter = "Calls of the heartbeat URL fail", "'pyswarm swarm update --heartbeat-url URL'"
        yield Problem(
            id=failure_id(target.name),
            severity=Severity.WARNING,
            kind="swarm",
            name=target.name,
            title=title,
            since=target.failing_since,
            cause=f"{sentence(target.error)} The leader keeps trying.",
            remedy=f"Let all managers reach the server, or correct the URL with {setter}. Then test it.",
            commands=(command_line("pyswarm notify test", target.name),),
        )
