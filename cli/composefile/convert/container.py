"""Converts a service of a loaded stack file or Compose project to the ``ContainerSpec`` of Docker's API. Pure."""

from typing import Any

from pyswarm.cli.composefile.convert.domains import without_domain_labels
from pyswarm.cli.composefile.convert.mounts import mounts
from pyswarm.cli.composefile.convert.names import labelled, scoped
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue
from pyswarm.cli.specs import capabilities
from pyswarm.cli.specs.values import parse_address, parse_search_domain

Spec = dict[str, Any]

#: The keys of a service whose values are copied to the container spec, each with its field there.
_SAME = {
    "entrypoint": "Command", "command": "Args", "hostname": "Hostname", "working_dir": "Dir", "user": "User",
    "stop_grace_period": "StopGracePeriod", "stop_signal": "StopSignal", "tty": "TTY", "stdin_open": "OpenStdin",
    "read_only": "ReadOnly", "init": "Init", "sysctls": "Sysctls", "group_add": "Groups",
}  # fmt: skip
_HEALTH = {
    "test": "Test", "timeout": "Timeout", "interval": "Interval", "retries": "Retries",
    "start_period": "StartPeriod", "start_interval": "StartInterval",
}  # fmt: skip


def container(stack: str, key: str, service: Config, config: Config) -> Spec:
    """Returns the ``ContainerSpec`` for the service called ``key``. Raises InvalidValue."""
    labels = without_domain_labels(service.get("labels", {}))
    found: Spec = {"Image": service["image"], "Labels": labelled(stack, labels)}
    found.update({field: service[given] for given, field in _SAME.items() if given in service})
    if found.get("Command") == []:
        # An empty list would mean the image's entry point; one empty word means none.
        found["Command"] = [""]
    environment = service.get("environment", {})
    if environment:
        found["Env"] = [
            name if value is None else f"{name}={value}" for name, value in sorted(environment.items())
        ]
    for kind, field in (("secrets", "Secrets"), ("configs", "Configs")):
        references = [_reference(stack, kind, given, config.get(kind, {})) for given in service.get(kind, [])]
        if references:
            found[field] = sorted(references, key=lambda reference: reference[f"{field[:-1]}Name"])
    if attached := mounts(stack, key, service, config.get("volumes", {})):
        found["Mounts"] = attached
    if hosts := [_host_line(text) for text in service.get("extra_hosts", [])]:
        found["Hosts"] = hosts
    if dns := _dns(key, service):
        found["DNSConfig"] = dns
    if "healthcheck" in service:
        found["Healthcheck"] = _healthcheck(key, service["healthcheck"])
    add, drop = capabilities.effective(service.get("cap_add", []), service.get("cap_drop", []))
    found |= {field: names for field, names in (("CapabilityAdd", add), ("CapabilityDrop", drop)) if names}
    if limits := [_ulimit(*item) for item in sorted(service.get("ulimits", {}).items())]:
        found["Ulimits"] = limits
    return found


def _reference(stack: str, kind: str, reference: Config, objects: dict[str, Config]) -> Spec:
    """Converts a service's reference to a secret or config (``kind``) to its form in Docker's API."""
    source = reference["source"]
    file = {
        "Name": reference.get("target", source),
        "UID": reference.get("uid", "0"),
        "GID": reference.get("gid", "0"),
        "Mode": reference.get("mode", 0o444),
    }
    name_field = "SecretName" if kind == "secrets" else "ConfigName"
    return {"File": file, name_field: scoped(stack, source, objects[source])}


def _host_line(text: str) -> str:
    """Converts ``HOST:IP`` to a line of a hosts file, ``IP HOST``."""
    name, _, ip = text.partition(":")
    return f"{ip} {name}"


def _dns(key: str, service: Config) -> Spec:
    found: Spec = {}
    for given, field, read in (
        ("dns", "Nameservers", parse_address),
        ("dns_search", "Search", parse_search_domain),
        ("dns_opt", "Options", str),
    ):
        if service.get(given):
            try:
                found[field] = [read(text) for text in service[given]]
            except ValueError as exc:
                raise InvalidValue(str(exc), "services", key, given) from exc
    return found


def _healthcheck(key: str, check: Config) -> Spec:
    if check.get("disable"):
        if check.get("test"):
            text = "test and disable can't be set at the same time"
            raise InvalidValue(text, "services", key, "healthcheck", "disable")
        return {"Test": ["NONE"]}
    return {field: check[given] for given, field in _HEALTH.items() if given in check}


def _ulimit(name: str, limit: Config) -> Spec:
    single = limit.get("single", 0)
    return {"Name": name, "Soft": single or limit.get("soft", 0), "Hard": single or limit.get("hard", 0)}
