"""Shell completion for arguments that name objects of the swarm. An argument whose form is not listed here gets no
offers, as an offer that the command refuses is worse than none.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from contextlib import closing, redirect_stderr
from functools import partial
from io import StringIO
from typing import TYPE_CHECKING

import click

from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.node_refs import node_ref

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

    from pyswarm.cli.api.client import Client

#: Matches a metavar that begins with a kind of object whose name is enough, unlike ``[USER@]HOST``.
_KIND = re.compile(r"(?:\[|self\|)?([A-Z]+)(?![A-Z@/=-])")
#: The timeout of the request. It is short, as the user is waiting at the prompt.
_TIMEOUT_S = 2.0


class ObjectNameType(click.types.StringParamType):
    """A click parameter type that accepts any text, and completes the names that ``list_names`` returns."""

    def __init__(self, list_names: Callable[[Client], Iterable[str]]) -> None:
        self._list_names = list_names

    def shell_complete(self, ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[CompletionItem]:
        """Returns the names that begin with ``incomplete``. Returns none if the daemon does not answer or cannot
        list them, as on a worker.
        """
        # Imported here, as only shells need it.
        from click.shell_completion import CompletionItem

        from pyswarm.cli.api.choice import chosen_endpoint
        from pyswarm.cli.api.client import Client
        from pyswarm.cli.api.host import DaemonHost

        try:
            # A warning would appear in the middle of the line that the user is typing.
            with (
                redirect_stderr(StringIO()),
                ctx.scope(),
                closing(DaemonHost(chosen_endpoint(ctx.find_root().params), any_manager=True)) as host,
            ):
                names = set(self._list_names(Client(host, _TIMEOUT_S))) - {""}
        except CliError:
            return []
        return [CompletionItem(name) for name in sorted(names) if name.startswith(incomplete)]


def _spec_names(path: str, client: Client) -> list[str]:
    return [listed["Spec"]["Name"] for listed in client.get(path)]


def _stacks(client: Client) -> list[str]:
    from pyswarm.common.docker.labels import STACK_LABEL

    return [service["Spec"].get("Labels", {}).get(STACK_LABEL, "") for service in client.get("/services")]


def _nodes(client: Client) -> list[str]:
    hostnames = {node["ID"]: node["Description"]["Hostname"] for node in client.get("/nodes")}
    return [node_ref(node_id, hostnames, {}) for node_id in hostnames]


def _networks(client: Client) -> list[str]:
    """Returns the names of the networks. Those of a single host are left out for the commands that refuse them."""
    needs_overlay = click.get_current_context().command.name in ("capture", "check")
    return [
        network["Name"] for network in client.get("/networks") if network["Scope"] == "swarm" or not needs_overlay
    ]


def _users(client: Client) -> list[str]:
    return [user["Name"] for user in client.get("/pyswarm/users")]


_NAMES_BY_KIND: dict[str, Callable[[Client], list[str]]] = {
    "CONFIG": partial(_spec_names, "/configs"),
    "NETWORK": _networks,
    "NODE": _nodes,
    "SECRET": partial(_spec_names, "/secrets"),
    "SERVICE": partial(_spec_names, "/services"),
    "STACK": _stacks,
    "USER": _users,
}


def kind_of(param: click.Parameter) -> str:
    """Returns the kind of object that an argument names, such as ``SERVICE``, or an empty text."""
    found = _KIND.match(param.metavar or "") if isinstance(param, click.Argument) else None
    return found[1] if found else ""


def complete_names(command: click.Command) -> None:
    """Enables shell completion for those arguments of a command whose metavar names a kind of object, such as
    ``SERVICE``. Does nothing for ``create`` commands.
    """
    if command.name == "create":
        return
    for param in command.params:
        if kind_of(param) in _NAMES_BY_KIND and param.type is click.STRING:
            param.type = ObjectNameType(_NAMES_BY_KIND[kind_of(param)])
