"""Describes a host on which published ports do not answer over IPv6 although they should. Pure."""

from collections.abc import Iterable

from pyswarm.common.text import one_line
from pyswarm.common.types import Node
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.monitoring.status.wording import sentence

_MAX_CAUSE_CHARS = 400


def ipv6_port_problem(node: Node, faults: Iterable[str]) -> Problem:
    """Returns the warning that a node's published ports do not answer over IPv6. ``faults`` are the reasons that
    the node has reported.
    """
    name = node.display_name
    return Problem(
        severity=Severity.WARNING,
        kind="network",
        subject_id=node.id,
        aspect="ipv6",
        name=name,
        title=f"Published ports do not answer over IPv6 on {name}",
        cause=sentence(one_line("; ".join(faults), _MAX_CAUSE_CHARS)),
        remedy=f"Remove the cause on {name}, where 'ss -6 -tulpn' shows which program has a port. To do without "
        "IPv6 for a port, publish the port on 0.0.0.0 in its Compose file, and run 'pyswarm compose up'.",
    )
