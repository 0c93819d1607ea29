"""Keeps a stack from taking the name of another's service on a network that they share. Pure.

Stacks may share aliases, as ``stack deploy`` gives each service its short name as one. But a request for a
service's full name must reach that service alone.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import AlreadyExists
from pyswarm.common.types import ServiceSpec, User
from pyswarm.manager.access.patterns import pattern_of
from pyswarm.manager.access.visibility import has_limited_operator
from pyswarm.manager.state import View


class _Capture(NamedTuple):
    """The service ``holder`` of ``stack`` answers on a network to ``name``, which is that of a service of
    ``victim``."""

    name: str
    network_id: str
    holder: str
    stack: str
    victim: str


def require_no_capture(user: User | None, view: View, spec: ServiceSpec, before: ServiceSpec | None) -> None:
    """Raises AlreadyExists if with ``spec`` an alias or hostname would newly answer for another stack's service,
    whichever of the two came first. Users who see both stacks may choose such an alias themselves."""
    if not spec.task_template.networks or (before and _naming(before) == _naming(spec)):
        return
    if view.cluster is None or not view.cluster.access.users:
        return
    others = [service.spec for service in view.services.values() if service.spec.name != spec.name]
    known = set(_captures(view, [*others, before] if before is not None else others))
    for capture in sorted(set(_captures(view, [*others, spec])) - known):
        # `stack deploy` adds the short name itself, so its user could not avoid that of a service without a stack.
        is_short_name = not capture.victim and capture.holder == f"{capture.stack}_{capture.name}"
        if is_short_name or not has_limited_operator(view, capture.stack):
            continue
        network = view.networks.get(capture.network_id)
        taken = f"the name {capture.name} is taken on network {network.spec.name if network else ''}"
        if user is not None and user.stacks and not {capture.stack, capture.victim} <= set(user.stacks):
            raise AlreadyExists(f"{taken}: choose another name")
        if capture.holder != spec.name:
            raise AlreadyExists(
                f"{taken}, as an alias or hostname of service {capture.holder} of the stack {capture.stack}: "
                "remove it there, or choose another name"
            )


def _naming(spec: ServiceSpec) -> object:
    return spec.labels, spec.task_template.networks, spec.task_template.container_spec.hostname


def _captures(view: View, specs: Sequence[ServiceSpec]) -> Iterator[_Capture]:
    by_name = {spec.name.lower(): spec for spec in specs}
    # A stack's containers ask for its services on all their networks.
    asking = {(_group(spec), attached.target) for spec in specs for attached in spec.task_template.networks}
    for spec in specs:
        stack = spec.labels.get(STACK_LABEL, "")
        if not stack or not spec.task_template.networks:
            continue
        hostname = pattern_of(spec.task_template.container_spec.hostname, spec)
        # `web.{{.Task.Slot}}` stands for `web.1`.
        hostnames = [hostname.prefix + ("" if hostname.rest == "none" else "1")]
        for attached in spec.task_template.networks:
            for name in (*attached.aliases, *hostnames):
                target = by_name.get(_service_in(view, name.lower()))
                if target is not None and (_group(target), attached.target) in asking:
                    victim = target.labels.get(STACK_LABEL, "")
                    if victim != stack:
                        yield _Capture(name, attached.target, spec.name, stack, victim)


def _group(spec: ServiceSpec) -> tuple[str, str]:
    """Equal for the services of a stack. One without a stack is a group by itself."""
    stack = spec.labels.get(STACK_LABEL, "")
    return stack, "" if stack else spec.name


def _service_in(view: View, name: str) -> str:
    """``web`` for ``web``, ``tasks.web``, ``web.3`` and ``web.NETWORK``; empty for other names with dots."""
    service, dot, rest = name.removeprefix("tasks.").partition(".")
    return service if not dot or rest.partition(".")[0].isdecimal() or view.networks.named(rest) else ""
