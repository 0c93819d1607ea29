"""The options ``--allow``, ``--disallow`` and ``--allow-on``, which set the host features that a swarm's services
may use.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.parsing.base import ParsedType, together
from pyswarm.cli.parsing.spellings import comma_separated
from pyswarm.cli.shared.errors import UsageError

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Policy, SwarmSpec


def _permission(text: str) -> str:
    # Imported here, as most commands do not need the cluster's objects.
    from pyswarm.common.types.cluster import PERMISSIONS

    if text not in PERMISSIONS:
        raise ValueError(f"there is no permission {text}; there are {', '.join(sorted(PERMISSIONS))}")
    return text


def _permissions(ctx: click.Context, param: click.Parameter, texts: Iterable[str]) -> tuple[str, ...]:
    checked = ParsedType("permission", _permission)
    return tuple(checked.convert(name, param, ctx) for name in comma_separated(ctx, param, texts))


def _permission_on(text: str) -> tuple[str, str]:
    name, separator, constraint = text.partition(":")
    if not separator or not constraint:
        raise ValueError("expected NAME:CONSTRAINT, such as device:node.labels.gpu==true")
    return _permission(name), constraint


_OPTIONS = (
    click.option(
        "--allow", multiple=True, callback=_permissions, metavar="NAME",
        help="Allow services to use a host feature (privileged, device, ...)",
    ),
    click.option(
        "--allow-on", multiple=True, type=ParsedType("permission", _permission_on), metavar="NAME:CONSTRAINT",
        help="Allow a host feature only on nodes that match the constraint",
    ),
    click.option(
        "--disallow", multiple=True, callback=_permissions, metavar="NAME",
        help="Forbid services to use a host feature",
    ),
)  # fmt: skip


def policy_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Adds the options ``--allow``, ``--allow-on`` and ``--disallow`` to a command."""
    return together(*_OPTIONS)(function)


def apply_policy(spec: SwarmSpec, given: Mapping[str, Any]) -> None:
    """Applies the options ``--allow``, ``--allow-on`` and ``--disallow`` to the policy in a swarm's spec, in
    place.

    Raises UsageError for a feature that is both allowed and disallowed.
    """
    _refuse_both("--allow", given["allow"], given)
    _refuse_both("--allow-on", [name for name, _ in given["allow_on"]], given)
    if not (given["allow"] or given["allow_on"] or given["disallow"]):
        return
    extras = spec.get("Pyswarm") or {}
    spec["Pyswarm"] = {**extras, "Policy": _changed(extras.get("Policy") or {}, given)}


def _refuse_both(option: str, names: Iterable[str], given: Mapping[str, Any]) -> None:
    for name in names:
        if name in given["disallow"]:
            raise UsageError(f"{option} {name} and --disallow {name} cannot be combined")


def _changed(present: Policy, given: Mapping[str, Any]) -> Policy:
    """Returns ``present``, the swarm's policy of which host features services may use on which nodes, with the
    options ``--allow``, ``--allow-on`` and ``--disallow`` applied.
    """
    from pyswarm.common.types.cluster import ALLOWED_AT_INIT

    allowed = set(present.get("Allowed") or ()) if "Allowed" in present else set(ALLOWED_AT_INIT)
    nodes = {name: list(constraints) for name, constraints in (present.get("Nodes") or {}).items()}
    for name in (*given["allow"], *given["disallow"]):
        # The permission now applies to all nodes, or to none.
        nodes.pop(name, None)
    for name, constraint in given["allow_on"]:
        constraints = nodes.setdefault(name, [])
        if constraint not in constraints:
            constraints.append(constraint)
    allowed |= {*given["allow"], *(name for name, _ in given["allow_on"])}
    return {"Allowed": sorted(allowed - set(given["disallow"])), "Nodes": nodes}


def policy_lines(spec: SwarmSpec) -> list[str]:
    """Returns the lines of ``pyswarm info`` that list the host features, such as privileged containers, which the
    swarm allows its services; empty if the swarm's spec has no ``Policy``.
    """
    policy = (spec.get("Pyswarm") or {}).get("Policy")
    if policy is None:
        return []
    nodes = policy.get("Nodes") or {}
    lines = [" Policy:"]
    for name in policy.get("Allowed") or ():
        where = f" on nodes with {' and '.join(nodes[name])}" if nodes.get(name) else ""
        lines.append(f"  {name}{where}")
    return lines
