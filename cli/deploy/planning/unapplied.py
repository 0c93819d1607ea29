"""Describes the parts of a project's Compose files that ``compose up`` does not apply. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from typing import TYPE_CHECKING

from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.stack.support import NETWORK_OPTIONS
from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
from pyswarm.cli.parsing.typed_command import typed_compose
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.tasks.canaries import awaits_promotion
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.encrypted_option import ENCRYPTED_OPTION, asks_encryption
from pyswarm.common.docker.isolation_options import ISOLATION_OPTIONS
from pyswarm.common.errors import InvalidArgument

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import IPAMConfig, Network, NetworkSpec


def changed_networks(
    project: Project, wanted: Iterable[NetworkSpec], networks: Iterable[Network]
) -> Iterator[str]:
    """Yields a message for each existing network that differs from the files in a setting that
    ``network_differences`` compares. These settings cannot be updated.
    """
    present = {network["Name"]: network for network in networks}
    written = {
        declared.get("name")
        for declared in project.model.get("networks", {}).values()
        if declared.get("attachable")
    }
    for spec in wanted:
        if (name := spec["Name"]) not in present:
            continue
        # Without the key a bridge is attachable, but the files do not ask for that.
        if spec["Attachable"] and name not in written:
            spec = {**spec, "Attachable": present[name]["Attachable"]}
        if keys := network_differences(present[name], spec):
            down = quoted_command(typed_compose(), "down")
            yield (
                f"network {name} exists with other settings ({', '.join(keys)}), which cannot be changed: give it "
                f"another name in the files, or run {down} first, which keeps the volumes"
            )


def network_differences(present: Network, wanted: NetworkSpec) -> list[str]:
    """Returns the names of the settings in which an existing network differs from the ``wanted`` spec. Raises
    CliError for an invalid encryption option.

    Only ``internal``, ``attachable``, the address pools, the labels, the encryption and the options in
    ``NETWORK_OPTIONS`` are compared. Subnets that only the existing network has are no difference, and neither is
    its encryption if the spec says nothing about that. The isolation is left out, as a deployment updates it.
    """
    options, asked = present.get("Options") or {}, wanted["Options"]
    try:
        encrypted = asks_encryption(asked)
    except InvalidArgument as exc:
        raise CliError(f"network {wanted['Name']}: {exc}") from exc
    fixed = [option for option in NETWORK_OPTIONS if option not in ISOLATION_OPTIONS]
    matches = {
        "internal": present["Internal"] == wanted["Internal"],
        "attachable": present["Attachable"] == wanted["Attachable"],
        "ipam": all(_has_pool(present, pool) for pool in wanted["IPAM"].get("Config") or ()),
        "labels": (present["Labels"] or {}) == wanted["Labels"],
        **{option: options.get(option) == asked.get(option) for option in fixed},
        ENCRYPTED_OPTION: encrypted in (None, bool(asks_encryption(options))),
    }
    return [key for key, is_equal in matches.items() if not is_equal]


def _has_pool(network: Network, wanted: IPAMConfig) -> bool:
    """Returns whether a network has the subnet, gateway and range of the pool ``wanted``, as far as that names
    them. No range means the whole subnet.
    """
    fields = wanted.keys() & {"Subnet", "Gateway", "IPRange"}
    pools = ({"IPRange": pool["Subnet"], **pool} for pool in network["IPAM"].get("Config") or ())
    return any(all(pool.get(field) == wanted.get(field) for field in fields) for pool in pools)


def nothing_to_do(
    project: str,
    snapshot: ProjectSnapshot,
    names: Collection[str],
    limits: Iterable[str],
    *,
    noun: str = "project",
) -> str:
    """Returns the line to print if a deployment has nothing to change in the services ``names``.

    The line calls the project up to date, unless an earlier update is unfinished or there are ``limits``: caveats
    such as "only the selected services were compared".
    """
    behind = [
        name
        for name, service in sorted(snapshot.services.items())
        if name in names and (snapshot.outdated_tasks(service) or awaits_promotion(service))
    ]
    caveats = list(limits)
    if behind:
        caveats.append(f"an earlier update of {', '.join(behind)} is not finished")
    if caveats:
        return f"Nothing to change in {noun} {project}, but {'; '.join(caveats)}"
    return f"{noun.capitalize()} {project} is up to date"
