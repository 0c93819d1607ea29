"""Finds the notification targets (URLs of mail, chat and other services) that messages do not reach, for the
status. Pure.
"""

from collections.abc import Iterator

from pyswarm.common.command_lines import command_line, quoted_command
from pyswarm.common.types.notify import HEARTBEAT, NotifyTarget
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import sentence


def delivery_problems(view: View) -> Iterator[Problem]:
    """Yields a warning for each notification target (the URL of a mail, chat or other service) whose deliveries
    keep failing, for which a message was given up, or whose URL has a flaw.
    """
    if view.cluster is None:
        return
    for target in view.cluster.notifications.targets:
        if target.flaw:
            yield _flaw_problem(target)
        if not target.error:
            continue
        title = f"Notifications to {target.name} fail"
        setter = quoted_command("pyswarm notify add", target.name, "URL")
        if target.name == HEARTBEAT:
            title, setter = "Calls of the heartbeat URL fail", "'pyswarm swarm update --heartbeat-url URL'"
        cause = f"{sentence(target.error)} The leader keeps trying."
        remedy = f"Let all managers reach the server, or correct the URL with {setter}. Then test it."
        if target.has_lost_message:
            title, cause = f"A message to {target.name} was not delivered", sentence(target.error)
            remedy = (
                f"Check the recipients and the server's limits, or correct the URL with {setter}. "
                "This warning ends after a successful test, or after a day."
            )
        yield Problem(
            severity=Severity.WARNING,
            kind="swarm",
            subject_id="notify",
            aspect=target.name,
            name=target.name,
            title=title,
            since=target.failing_since,
            cause=cause,
            remedy=remedy,
            commands=(command_line("pyswarm notify test", target.name),),
        )


def _flaw_problem(target: NotifyTarget) -> Problem:
    return Problem(
        severity=Severity.WARNING,
        kind="swarm",
        subject_id="notify",
        aspect=f"{target.name}/url",
        name=target.name,
        title=f"Notifications to {target.name} may not arrive",
        cause=sentence(target.flaw),
        remedy=f"Replace the URL with {quoted_command('pyswarm notify add', target.name, 'URL')}.",
    )
