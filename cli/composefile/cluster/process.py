"""Translates the keys of a Compose service that describe its containers' process and its access to the host, such
as ``command`` and ``devices``, into their form for a stack. Pure.
"""

import re

from pyswarm.cli.composefile.cluster.notices import Notices
from pyswarm.cli.composefile.cluster.values import picked, with_nanoseconds
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.composefile.syntax.value import InvalidValue

_UNCHANGED = (
    "cap_add", "cap_drop", "command", "dns", "dns_opt", "dns_search", "entrypoint", "group_add", "hostname",
    "init", "ipc", "labels", "logging", "oom_score_adj", "pid", "privileged", "read_only", "security_opt",
    "shm_size", "stdin_open", "stop_grace_period", "stop_signal", "storage_opt", "sysctls", "tty", "user",
    "working_dir",
)  # fmt: skip
_SECCOMP_FILE = re.compile(r"seccomp[=:](?!unconfined$)")


def process(name: str, service: Config, notices: Notices) -> Config:
    """Returns the keys of a Compose service that describe its containers' process and its access to the host, such
    as command, variables, health check and devices, converted to their form for a stack. Raises InvalidValue.
    """
    found = with_nanoseconds(picked(service, _UNCHANGED), "stop_grace_period")
    found["environment"] = service.get("environment", {})
    if "healthcheck" in service:
        found["healthcheck"] = _healthcheck(service["healthcheck"])
    found["extra_hosts"] = [text.replace("=", ":", 1) for text in service.get("extra_hosts", [])]
    found["devices"] = [_device(name, index, device) for index, device in enumerate(service.get("devices", []))]
    found["ulimits"] = {
        kind: limit if isinstance(limit, dict) else {"single": limit}
        for kind, limit in service.get("ulimits", {}).items()
    }
    if found.get("privileged"):
        for key in ("cap_drop", "security_opt"):
            if found.pop(key, None):
                notices.declare("privileged", name, key=key)
    _check_supported(name, found)
    return found


def _healthcheck(given: Config) -> Config:
    if given.get("disable"):
        return {"disable": True}
    return with_nanoseconds(given, "interval", "timeout", "start_period", "start_interval")


def _device(name: str, index: int, device: Config) -> str:
    """Returns a device as ``SOURCE:TARGET:PERMISSIONS``. Raises InvalidValue unless its source is a path."""
    source = device["source"]
    if not source.startswith("/"):
        text = f'"{source}" is not supported in a swarm: name a device by its path, or a GPU under gpus'
        raise InvalidValue(text, "services", name, "devices", str(index))
    return f"{source}:{device.get('target') or source}:{device.get('permissions') or 'rwm'}"


def _check_supported(name: str, service: Config) -> None:
    """Raises InvalidValue for settings that a swarm does not support: another container's PID or IPC namespace, a
    seccomp profile, and storage options other than ``size``.
    """
    for key in ("pid", "ipc"):
        if service.get(key, "").startswith(("service:", "container:")):
            text = f'"{service[key]}" is not supported in a swarm: tasks share no namespaces'
            raise InvalidValue(text, "services", name, key)
    for index, option in enumerate(service.get("security_opt", [])):
        if _SECCOMP_FILE.match(option):
            text = "a seccomp profile is not supported in a swarm: set seccomp-profile in the engines' daemon.json"
            raise InvalidValue(text, "services", name, "security_opt", str(index))
    for option in service.get("storage_opt", {}):
        if option != "size":
            raise InvalidValue("not supported in a swarm: only size is", "services", name, "storage_opt", option)
