"""Converts a service of a loaded stack file or Compose project to the ``ContainerSpec`` of Docker's API. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from pyswarm.cli.composefile.convert.domains import without_domain_labels
from pyswarm.cli.composefile.convert.mounts import mounts
from pyswarm.cli.composefile.convert.names import labelled, scoped
from pyswarm.cli.composefile.convert.optional import or_none
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.cli.shared.json_objects import without_empty, without_none
from pyswarm.cli.specs import capabilities
from pyswarm.cli.specs.file_references import REFERENCE_KEYS
from pyswarm.cli.specs.values import parse_address, parse_search_domain
from pyswarm.common.services.known_labels import CANARY_LABELS

if TYPE_CHECKING:
    from pyswarm.cli.api.types.specs import (
        ContainerSpec,
        DNSConfig,
        FileReference,
        FileTarget,
        HealthConfig,
        Ulimit,
    )


def container(stack: str, key: str, service: Config, config: Config) -> ContainerSpec:
    """Returns the ``ContainerSpec`` for the service called ``key``. Raises InvalidValue."""
    labels = {k: v for k, v in without_domain_labels(service.get("labels", {})).items() if k not in CANARY_LABELS}
    found: ContainerSpec = {"Image": service["image"], "Labels": labelled(stack, labels), **_same_values(service)}
    if found.get("Command") == []:
        # An empty list would mean the image's entry point; one empty word means none.
        found["Command"] = [""]
    environment = service.get("environment", {})
    if environment:
        found["Env"] = [
            name if value is None else f"{name}={value}" for name, value in sorted(environment.items())
        ]
    for kind, keys in REFERENCE_KEYS.items():
        objects = config.get(f"{kind}s", {})
        if references := [_reference(stack, kind, given, objects) for given in service.get(f"{kind}s", [])]:
            found[keys.references] = sorted(references, key=lambda reference: reference[keys.name])
    if attached := mounts(stack, key, service, config.get("volumes", {})):
        found["Mounts"] = attached
    if hosts := [_host_line(text) for text in service.get("extra_hosts", [])]:
        found["Hosts"] = hosts
    if dns := _dns(key, service):
        found["DNSConfig"] = dns
    if "healthcheck" in service:
        found["Healthcheck"] = _healthcheck(key, service["healthcheck"])
    add, drop = capabilities.effective(service.get("cap_add", []), service.get("cap_drop", []))
    if add:
        found["CapabilityAdd"] = add
    if drop:
        found["CapabilityDrop"] = drop
    if limits := [_ulimit(*item) for item in sorted(service.get("ulimits", {}).items())]:
        found["Ulimits"] = limits
    return found


def _same_values(service: Config) -> ContainerSpec:
    """Returns the fields of the container's spec whose values are those of the service's keys."""
    given = or_none(service)
    fields: ContainerSpec = {
        "Command": given["entrypoint"],
        "Args": given["command"],
        "Hostname": given["hostname"],
        "Dir": given["working_dir"],
        "User": given["user"],
        "StopGracePeriod": given["stop_grace_period"],
        "StopSignal": given["stop_signal"],
        "TTY": given["tty"],
        "OpenStdin": given["stdin_open"],
        "ReadOnly": given["read_only"],
        "Init": given["init"],
        "Sysctls": given["sysctls"],
        "Groups": given["group_add"],
    }
    return without_none(fields)


def _reference(stack: str, kind: str, reference: Config, objects: dict[str, Config]) -> FileReference:
    """Converts a service's reference to a secret or config (``kind``) to its form in Docker's API."""
    source: str = reference["source"]
    file: FileTarget = {
        "Name": reference.get("target", source),
        "UID": reference.get("uid", "0"),
        "GID": reference.get("gid", "0"),
        "Mode": reference.get("mode", 0o444),
    }
    found: FileReference = {"File": file}
    found[REFERENCE_KEYS[kind].name] = scoped(stack, source, objects[source])
    return found


def _host_line(text: str) -> str:
    """Converts ``HOST:IP`` to a line of a hosts file, ``IP HOST``."""
    name, _, ip = text.partition(":")
    return f"{ip} {name}"


def _dns(key: str, service: Config) -> DNSConfig:
    def parsed(given: str, parse: Callable[[str], str]) -> list[str]:
        try:
            return [parse(text) for text in service.get(given) or ()]
        except ValueError as exc:
            raise InvalidValue(str(exc), "services", key, given) from exc

    found: DNSConfig = {
        "Nameservers": parsed("dns", parse_address),
        "Search": parsed("dns_search", parse_search_domain),
        "Options": parsed("dns_opt", str),
    }
    return without_empty(found)


def _healthcheck(key: str, check: Config) -> HealthConfig:
    if check.get("disable"):
        if check.get("test"):
            text = "test and disable can't be set at the same time"
            raise InvalidValue(text, "services", key, "healthcheck", "disable")
        return {"Test": ["NONE"]}
    given = or_none(check)
    found: HealthConfig = {
        "Test": given["test"],
        "Timeout": given["timeout"],
        "Interval": given["interval"],
        "Retries": given["retries"],
        "StartPeriod": given["start_period"],
        "StartInterval": given["start_interval"],
    }
    return without_none(found)


def _ulimit(name: str, limit: Config) -> Ulimit:
    single = limit.get("single", 0)
    return {"Name": name, "Soft": single or limit.get("soft", 0), "Hard": single or limit.get("hard", 0)}
