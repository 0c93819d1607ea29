"""Checks a spec's settings of the container. Pure; many error texts are Docker's."""

import ipaddress
import re

from pyswarm.common.docker.hostname import require_short
from pyswarm.common.docker.image import is_image_reference
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import ContainerSpec, DNSConfig, HealthConfig, Privileges, Ulimit
from pyswarm.manager.control.validate.labels import check_labels
from pyswarm.manager.control.validate.mounts import Expand, check_mounts
from pyswarm.manager.control.validate.process import check_process
from pyswarm.manager.control.validate.secrets_configs import check_references

_MILLISECOND_NS = 1_000_000
_SYSCTL = re.compile(r"[A-Za-z0-9_./*-]+")
# The pattern matches a text in one way only. Otherwise an invalid text would cause exponential backtracking.
_DOMAIN = re.compile(r"[a-zA-Z0-9_]+(?:(?:-+|\.)[a-zA-Z0-9_]+)*\.?")
_HOST_NAME = re.compile(r"[a-zA-Z0-9_](?:[a-zA-Z0-9_.-]{0,252})")
_ULIMITS = frozenset(
    {
        "core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile", "nproc", "rss", "rtprio",
        "rttime", "sigpending", "stack",
    }
)  # fmt: skip


def check_container(spec: ContainerSpec, expand: Expand) -> None:
    """Raises InvalidArgument for the first invalid setting of a container spec. ``expand`` fills in templates with
    the values of a made-up task.
    """
    if not spec.image:
        raise InvalidArgument("ContainerSpec: image reference must be provided")
    if not is_image_reference(spec.image):
        raise InvalidArgument(f'ContainerSpec: "{excerpt(spec.image)}" is not a valid repository/tag')
    check_labels(spec.labels, "ContainerSpec")
    check_references(spec)
    for variable in spec.env:
        if not variable or variable.startswith("="):
            raise InvalidArgument(f"invalid environment variable: {excerpt(variable)}")
        name, _, value = variable.partition("=")
        expand(value, f"env {excerpt(name)}")
    require_short(expand(spec.hostname, "hostname"))
    if spec.stop_grace_period_ns is not None and spec.stop_grace_period_ns < 0:
        raise InvalidArgument("ContainerSpec: stop-grace-period cannot be negative")
    if spec.healthcheck is not None:
        _check_health(spec.healthcheck)
    for line in spec.hosts:
        _check_host(line)
    _check_dns(spec.dns_config)
    check_process(spec)
    for name in spec.sysctls:
        if not _SYSCTL.fullmatch(name):
            raise InvalidArgument(f'invalid sysctl "{excerpt(name)}": its name must not be empty or have blanks')
    _check_ulimits(spec.ulimits)
    _check_privileges(spec.privileges)
    check_mounts(spec, expand)


def _check_health(config: HealthConfig) -> None:
    for name, value_ns in (
        ("Interval", config.interval_ns),
        ("Timeout", config.timeout_ns),
        ("StartPeriod", config.start_period_ns),
        ("StartInterval", config.start_interval_ns),
    ):
        if value_ns != 0 and value_ns < _MILLISECOND_NS:
            raise InvalidArgument(f"ContainerSpec: {name} in HealthConfig cannot be less than 1ms")
    if config.retries < 0:
        raise InvalidArgument("ContainerSpec: Retries in HealthConfig cannot be negative")
    kind = config.test[0] if config.test else ""
    if kind not in ("", "NONE", "CMD", "CMD-SHELL"):
        raise InvalidArgument(
            f'ContainerSpec: invalid health check "{excerpt(kind)}": it must begin with NONE, CMD or CMD-SHELL'
        )
    if kind in ("CMD", "CMD-SHELL") and len(config.test) < 2:
        raise InvalidArgument(f"ContainerSpec: the health check {kind} has no command")


def _check_host(line: str) -> None:
    addr, _, names = line.partition(" ")
    if not names.strip() or not all(_HOST_NAME.fullmatch(name) for name in names.split()):
        raise InvalidArgument(f'bad format for add-host: "{excerpt(line)}"')
    if addr == "host-gateway":
        return
    try:
        ipaddress.ip_address(addr)
    except ValueError as exc:
        raise InvalidArgument(f'invalid IP address in add-host: "{excerpt(addr)}"') from exc


def _check_dns(config: DNSConfig) -> None:
    for server in config.nameservers:
        try:
            ipaddress.ip_address(server)
        except ValueError as exc:
            raise InvalidArgument(f"IP address is not correctly formatted: {excerpt(server)}") from exc
    for domain in config.search:
        if domain != "." and (len(domain) > 255 or not _DOMAIN.fullmatch(domain)):
            raise InvalidArgument(f"{excerpt(domain)} is not a valid domain")
    for option in config.options:
        if not option or option.split() != [option]:
            raise InvalidArgument(f'invalid DNS option "{excerpt(option)}": it must not be empty or have blanks')


def _check_ulimits(ulimits: tuple[Ulimit, ...]) -> None:
    seen: set[str] = set()
    for ulimit in ulimits:
        if ulimit.name not in _ULIMITS:
            raise InvalidArgument(f"invalid ulimit type: {excerpt(ulimit.name)}")
        if ulimit.name in seen:
            raise InvalidArgument(f"ulimit {ulimit.name} is given more than once")
        seen.add(ulimit.name)
        if min(ulimit.soft, ulimit.hard) < -1:
            raise InvalidArgument(f"invalid ulimit {ulimit.name}: it must be -1 (no limit) or more")
        if ulimit.hard != -1 and (ulimit.soft == -1 or ulimit.soft > ulimit.hard):
            raise InvalidArgument(
                f"ulimit soft limit must be less than or equal to hard limit: {ulimit.soft} > {ulimit.hard}"
            )


def _check_privileges(privileges: Privileges) -> None:
    seccomp, app_armor = privileges.seccomp, privileges.app_armor
    if seccomp is not None:
        if seccomp.mode not in ("", "default", "unconfined", "custom"):
            raise InvalidArgument(
                f'invalid seccomp mode "{excerpt(seccomp.mode)}": it must be default, unconfined or custom'
            )
        if bool(seccomp.profile) != (seccomp.mode == "custom"):
            raise InvalidArgument("a seccomp profile is needed for, and allowed with, the mode custom only")
    if app_armor is not None and app_armor.mode not in ("", "default", "disabled"):
        raise InvalidArgument(f'invalid AppArmor mode "{excerpt(app_armor.mode)}": it must be default or disabled')
    context = privileges.selinux_context
    if context is not None and context.disable and (context.user or context.role or context.type or context.level):
        raise InvalidArgument("an SELinux context that is disabled has no user, role, type or level")
