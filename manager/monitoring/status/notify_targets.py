"""The problems of targets that notifications do not reach. Pure."""

from collections.abc import Iterator

from pyswarm.common.types.notify import HEARTBEAT, failure_id
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import command, sentence


def delivery_problems(view: View) -> Iterator[Problem]:
    """One for each target whose deliveries keep failing."""
    for target in view.cluster.notifications.targets if view.cluster is not None else ():
        if not target.error:
            continue
        title, setter = f"Notifications to {target.name} fail", f"notify add {target.name} URL"
        if target.name == HEARTBEAT:
            title, setter = "Calls of the heartbeat URL fail", "swarm update --heartbeat-url URL"
        yield Problem(
            id=failure_id(target.name),
            severity=Severity.WARNING,
            kind="swarm",
            name=target.name,
            title=title,
            since=target.failing_since,
            cause=f"{sentence(target.error)} The leader keeps trying.",
            remedy=f"Let all managers reach the server, or correct the URL with 'pyswarm {setter}'. Then test it.",
            commands=(command("notify", "test", target.name),),
        )
