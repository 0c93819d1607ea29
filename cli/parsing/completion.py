"""Shell completion for arguments that name objects of the swarm."""

import re
from contextlib import closing
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.shared.errors import CliError

if TYPE_CHECKING:
    from click.shell_completion import CompletionItem

#: Matches the kinds of objects as they appear in an argument's metavar.
_KIND = re.compile(r"\b(SERVICE|NODE|NETWORK|SECRET|CONFIG|STACK|USER)\b")
#: The API path that lists a kind, where it is not the kind's plural, such as ``/services``.
_API_PATHS = {"stack": "/services", "user": "/pyswarm/users"}
#: The timeout of the request. It is short, as the user is waiting at the prompt.
_TIMEOUT_S = 2.0


class ObjectNameType(click.types.StringParamType):
    """A click parameter type that accepts any text, and completes the names of existing objects of ``kind``, such
    as ``service``.
    """

    def __init__(self, kind: str) -> None:
        self._kind = kind

    def shell_complete(
        self, ctx: click.Context, _param: click.Parameter, incomplete: str
    ) -> "list[CompletionItem]":
        """Returns the names that begin with ``incomplete``. Returns none if the daemon does not answer or cannot
        list them, as on a worker.
        """
        # Imported here, as only shells need it.
        from click.shell_completion import CompletionItem

        from pyswarm.cli.api.choice import chosen_endpoint
        from pyswarm.cli.api.client import Client
        from pyswarm.cli.api.host import DaemonHost

        try:
            with closing(DaemonHost(chosen_endpoint(ctx.find_root().params), any_manager=True)) as host:
                listed = Client(host, _TIMEOUT_S).get(_API_PATHS.get(self._kind, f"/{self._kind}s"))
        except CliError:
            return []
        names = {self._name_of(obj) for obj in listed} - {""}
        return [CompletionItem(name) for name in sorted(names) if name.startswith(incomplete)]

    def _name_of(self, listed: dict[str, Any]) -> str:
        """Returns the name to offer for an object that the API has listed. When stacks are completed, the object
        is a service, and the name is that of its stack, or empty if it has none.
        """
        if self._kind == "stack":
            from pyswarm.common.docker.labels import STACK_LABEL

            return str(listed["Spec"].get("Labels", {}).get(STACK_LABEL, ""))
        if self._kind == "node":
            return str(listed["Description"]["Hostname"])
        return str(listed["Name"] if self._kind in ("network", "user") else listed["Spec"]["Name"])


def complete_names(command: click.Command) -> None:
    """Enables shell completion for those arguments of a command whose metavar names a kind of object, such as
    ``SERVICE``. Does nothing for ``create`` commands.
    """
    if command.name == "create":
        return
    for param in command.params:
        found = _KIND.search(param.metavar or "") if isinstance(param, click.Argument) else None
        if found and param.type is click.STRING:
            param.type = ObjectNameType(found[0].lower())
