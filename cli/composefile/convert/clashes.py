"""Checks that no two services of a stack publish the same port through the routing mesh. Pure."""

from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import ComposeError, Value, position_of


def check_ports(config: Config, files: list[Value]) -> None:
    """Raises ComposeError if two services publish the same port through the routing mesh. In mode ``host``,
    services may share a port as long as they run on different hosts.
    """
    owners: dict[tuple[str, str], str] = {}
    for name, service in (config.get("services") or {}).items():
        for port in service.get("ports") or ():
            if port.get("mode", "ingress") != "ingress" or not port.get("published"):
                continue
            key = str(port["published"]), port.get("protocol", "tcp")
            if (owner := owners.setdefault(key, name)) != name:
                text = f"port {'/'.join(key)} is published by the service {owner} as well"
                raise ComposeError(position_of(files, "services", name, "ports"), f"services.{name}.ports", text)
