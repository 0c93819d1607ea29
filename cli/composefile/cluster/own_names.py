"""Lets a task reach itself by its service's name. Pure.

On one host that name is the container's own address. In a swarm it is by default a virtual IP, which a program
cannot listen on, and which leads to healthy tasks only: a health check that uses it would never pass.
"""

import re

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config

# Matches a host name after ``://``, ``@`` or an option for a host. In ``postgres://postgres:5secret@db``, the name
# before the colon is a user's, and does not match.
_AFTER_PREFIX = re.compile(r"(?:://|@|(?<!\S)-h ?|host(?:name)?[= ])(?=([\w.-]+)(?![\w.-])(?!:[^\s/@]*@))")
_BEFORE_PORT = re.compile(r"(?<![\w./-])([\w.-]+)(?=:[0-9]{2,5}(?![\w.@]))")


def resolve_own_names(name: str, service: Config, notices: Notices) -> None:
    """Looks for a service's own name or aliases where its command, variables or health check use them as a host,
    and makes some of these names resolve to its own container instead of its virtual IP. Changes ``service`` in
    place.

    The first such name becomes the ``hostname``, unless the service has one. Other names that the health check
    uses are mapped to 127.0.0.1 in ``extra_hosts``, unless they are listed there already. The remaining names
    resolve as before.
    """
    if not service["networks"]:
        return
    names = sorted({name, *(alias for network in service["networks"].values() for alias in network["aliases"])})
    settings, check = _settings_and_check(service)
    in_check = _hosts_in(check, names)
    used = _hosts_in(settings, names) + in_check
    if used and not service.get("hostname"):
        # The engine writes the host name into /etc/hosts, with the container's own address.
        service["hostname"] = used[0]
        notices.declare("own-name", name)
    mapped = {service.get("hostname"), *(line.partition(":")[0] for line in service["extra_hosts"])}
    for own_name in in_check:
        if own_name not in mapped:
            service["extra_hosts"].append(f"{own_name}:127.0.0.1")
            notices.declare("own-name-in-check", name, name=own_name)


def declare_numbered_names(project: Project, name: str, service: Config, notices: Notices) -> None:
    """Adds a notice for each name such as ``shop-db-1`` that the translated ``service`` uses as a host. Docker
    Compose gives such names to containers, and a swarm does not.
    """
    text = " ".join(_settings_and_check(service))
    candidates = re.findall(rf"{re.escape(project.name)}-([\w.-]+)-([0-9]+)", text)
    for other, number in candidates:
        numbered = f"{project.name}-{other}-{number}"
        if (
            other in project.all_services
            and _hosts_in(text, [numbered])
            and numbered not in written_names(project)
        ):
            notices.declare("numbered-name", name, name=numbered, service=other)


def written_names(project: Project) -> set[str]:
    """Returns the names that the files give to services, and that resolve in a swarm too. The services that
    profiles or the command line have left out count as well.
    """
    names = set(project.all_services)
    for service in project.all_services.values():
        names.update(service[key] for key in ("container_name", "hostname") if service.get(key))
        names.update(link.rpartition(":")[2] for link in service.get("links", ()))
        for attached in service.get("networks", {}).values():
            names.update((attached or {}).get("aliases", ()))
    return names


def _settings_and_check(service: Config) -> tuple[str, str]:
    """Returns a translated service's command and variables as one text, and its health check as another."""
    variables = (f"{variable}={value}" for variable, value in service["environment"].items())
    settings = " ".join((*service.get("entrypoint", ()), *service.get("command", ()), *variables))
    return settings, " ".join(service.get("healthcheck", {}).get("test", ()))


def _hosts_in(text: str, names: list[str]) -> list[str]:
    """Returns the ``names`` that the text uses as a host: in a URL, before a port, or as the value of an option
    for a host.
    """
    lower = text.lower()
    hosts = {*_AFTER_PREFIX.findall(lower), *_BEFORE_PORT.findall(lower)}
    return [name for name in names if name.lower() in hosts]
