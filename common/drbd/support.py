"""Decides whether a node can keep synchronous volumes, which DRBD replicates write by write, and says what to
install if not. Pure.

A node reports its DRBD module and tools as extra entries in its list of engine plugins.
"""

from typing import Final, NamedTuple

from msgspec.structs import replace

from pyswarm.common.compatibility.node_formats import PLUGIN_TYPE
from pyswarm.common.types import Node, NodeDescription, PluginDescription

#: The series of DRBD that is part of Linux itself. DRBD 9 has other states and commands.
SUPPORTED_SERIES: Final = "8.4"
_MODULE_PREFIX, _TOOLS = "drbd-module-", "drbd-tools"


class DrbdSupport(NamedTuple):
    """Says which parts of DRBD a host has installed. ``module_version`` is empty without the kernel module, which
    need not be loaded.
    """

    module_version: str = ""
    has_tools: bool = False

    @property
    def error(self) -> str:
        """Why the host cannot use DRBD, and what to do; empty if it can."""
        reasons = []
        if not self.module_version:
            reasons.append(
                "its kernel has no module drbd: boot the distribution's own kernel, and if that is a kernel 6 of "
                "Ubuntu 24.04, run 'apt-get install linux-modules-extra-$(uname -r) linux-image-extra-virtual' "
                "(for a cloud's kernel, the second package is named like linux-modules-extra-aws)"
            )
        elif not self.module_version.startswith(f"{SUPPORTED_SERIES}."):
            reasons.append(
                f"its module drbd has version {self.module_version}, and only {SUPPORTED_SERIES} is supported: "
                "use the module that comes with the distribution's kernel, without drbd-dkms"
            )
        if not self.has_tools:
            reasons.append("DRBD's tools are missing: run 'apt-get install --no-install-recommends drbd-utils'")
        return "; ".join(reasons)


def with_drbd_support(description: NodeDescription, support: DrbdSupport) -> NodeDescription:
    """Returns the node's description with extra entries in its list of engine plugins, which report the version of
    its DRBD module and whether it has DRBD's tools.
    """
    names = []
    if support.module_version:
        names.append(_MODULE_PREFIX + support.module_version)
    if support.has_tools:
        names.append(_TOOLS)
    own = (PluginDescription(type=PLUGIN_TYPE, name=name) for name in names)
    return replace(description, engine=replace(description.engine, plugins=(*description.engine.plugins, *own)))


def drbd_support(description: NodeDescription) -> DrbdSupport:
    """Returns the DRBD module and tools that a node has reported."""
    names = [plugin.name for plugin in description.engine.plugins if plugin.type == PLUGIN_TYPE]
    versions = (name.removeprefix(_MODULE_PREFIX) for name in names if name.startswith(_MODULE_PREFIX))
    return DrbdSupport(next(versions, ""), _TOOLS in names)


def why_no_synchronous_volumes(node: Node) -> str:
    """Returns why a node cannot keep a volume that DRBD replicates synchronously, and what to do: it lacks a
    usable DRBD or WireGuard. Returns "" if it has both.
    """
    description = node.description
    if error := drbd_support(description).error:
        return error
    return f"replication needs WireGuard, but {description.wireguard_error}" if description.wireguard_error else ""
