"""Gives a stack's objects their names in the swarm, and the label that marks them as the stack's. Pure."""

from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.common.docker.labels import STACK_LABEL


def scoped(stack: str, name: str, obj: Config | None = None) -> str:
    """Returns an object's name in the swarm: the key ``name`` of its definition ``obj``, or else ``stack`` and
    ``name`` joined by an underscore.
    """
    return str((obj or {}).get("name") or f"{stack}_{name}")


def service_name(project: str, service: str) -> str:
    """Returns the name in the swarm of a Compose project's service, ``PROJECT_SERVICE``. Dots become hyphens,
    because only Compose allows them, as in ``app.test``.
    """
    return f"{project}_{service.replace('.', '-')}"


def labelled(stack: str, labels: dict[str, str] | None) -> dict[str, str]:
    """Returns the labels with ``com.docker.stack.namespace`` added, whose value is the stack's name."""
    return {**(labels or {}), STACK_LABEL: stack}
