"""Checks that apply only to values which a service does not have yet, such as control characters in names. Pure.

Earlier releases of pyswarm stored what these checks refuse, and such a service can still be scaled and changed
otherwise.
"""

from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from pyswarm.common.docker.name_templates import MAX_NAME_STEPS, MAX_TASK_STEPS, exceeded_limit
from pyswarm.common.docker.templates import expander, has_template, sample_values
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import escaped, excerpt
from pyswarm.common.types import Mount, ServiceSpec, TaskSpec
from pyswarm.common.types.container import Driver
from pyswarm.common.volumes.names import RESERVED_FOR_TRASH, TRASH_VOLUME
from pyswarm.manager.control.validate.placement import too_many_values

_NAME_LIMITS = {
    MAX_NAME_STEPS: f"take more than {MAX_NAME_STEPS} steps together: "
    "shorten them, or read labels with index instead of range",
    MAX_TASK_STEPS: f"take more than {MAX_TASK_STEPS} steps for each task: "
    "print fields such as .Task.Slot instead of passing them to functions",
}


class _Violation(NamedTuple):
    """A value in a spec that a check refuses, with the error message.

    ``value`` tells apart violations whose messages are equal, as a message quotes little or nothing of the value.
    """

    message: str
    value: object


class _Text(NamedTuple):
    """A string in a service's spec that the Docker engine passes on to the kernel, or writes into a file of the
    container. ``where`` names the setting, for an error message.
    """

    where: str
    text: str
    #: Whether all control characters are refused, and not only NUL.
    is_name: bool = False
    may_have_template: bool = False


def check_new_values(spec: ServiceSpec, present: ServiceSpec | None) -> None:
    """Raises InvalidArgument for the first refused value in ``spec`` that the service's ``present`` spec does not
    have as well.

    Refused are control characters in names such as the host name, NUL in other strings, too many values in
    placement constraints, Go templates in the host name or in volume names that take too many steps to expand, and
    a mount of the trash's volume.
    """
    tolerated: set[_Violation] | None = None
    for violation in _violations(spec):
        if tolerated is None:
            tolerated = set(_violations(present)) if present is not None else set()
        if violation not in tolerated:
            raise InvalidArgument(violation.message)


def _violations(spec: ServiceSpec) -> Iterator[_Violation]:
    template = spec.task_template
    if message := too_many_values(template.placement.constraints):
        yield _Violation(message, frozenset(template.placement.constraints))
    yield from _name_template_violations(spec)
    expand = expander(sample_values(spec.name, spec.labels))
    # The other checks report a template that cannot be filled in.
    with suppress(InvalidArgument):
        for where, text, is_name, may_have_template in _texts(template):
            result = expand(text, where) if may_have_template else text
            if is_name and escaped(result) != result:
                yield _Violation(
                    f'invalid {where} "{_escaped_excerpt(result)}": it must not have control characters', text
                )
            elif "\0" in result:
                # The text is not quoted, as it may be a password.
                yield _Violation(f"invalid {where}: it must not have a NUL character", text)
        for mount in template.container_spec.mounts:
            if mount.type == "volume" and expand(mount.source, "mount source") == TRASH_VOLUME:
                yield _Violation(RESERVED_FOR_TRASH, mount.source)


def _escaped_excerpt(name: str) -> str:
    """Returns the beginning of a name for an error message. Unlike ``excerpt``, it shows line ends and tabs as
    escapes, as they are what is wrong.
    """
    return excerpt(escaped(name))


def _name_template_violations(spec: ServiceSpec) -> Iterator[_Violation]:
    container = spec.task_template.container_spec
    names = (container.hostname, *(mount.source for mount in container.mounts if mount.type == "volume"))
    texts = tuple(sorted(filter(has_template, names)))
    if limit := exceeded_limit(texts, sample_values(spec.name, spec.labels)):
        yield _Violation(
            f"the templates in the host name and in the names of volumes {_NAME_LIMITS[limit]}", texts
        )


def _texts(template: TaskSpec) -> Iterator[_Text]:
    container, host = template.container_spec, template.pyswarm
    yield _Text("host name", container.hostname, is_name=True, may_have_template=True)
    yield _Text("user", container.user, is_name=True)
    yield from (_Text("group", group, is_name=True) for group in container.groups)
    yield from (_Text("DNS option", option, is_name=True) for option in container.dns_config.options)
    for variable in container.env:
        name, _, value = variable.partition("=")
        where = f"environment variable {excerpt(name)}"
        yield _Text(where, name)
        yield _Text(where, value, may_have_template=True)
    yield from (_Text("command", word) for word in container.command)
    yield from (_Text("argument", word) for word in container.args)
    yield _Text("working directory", container.dir)
    if container.healthcheck is not None:
        yield from (_Text("health check", word) for word in container.healthcheck.test)
    yield from (_Text(f"sysctl {excerpt(name)}", value) for name, value in container.sysctls.items())
    for mount in container.mounts:
        yield from _texts_of_mount(mount)
    for device in host.devices:
        yield _Text("device", device.path_on_host)
        yield _Text("device", device.path_in_container)
    rates = (*host.device_read_bps, *host.device_write_bps, *host.device_read_iops, *host.device_write_iops)
    yield from (_Text("device", rate.path) for rate in rates)
    yield from (_Text("security option", option) for option in host.security_opt)
    if (label := container.privileges.selinux_context) is not None:
        yield from (_Text("SELinux context", part) for part in (label.user, label.role, label.type, label.level))


def _texts_of_mount(mount: Mount) -> Iterator[_Text]:
    yield _Text("mount source", mount.source, may_have_template=True)
    if (volume := mount.volume_options) is not None:
        yield _Text("volume subpath", volume.subpath)
        for name, value in (volume.driver_config or Driver()).options.items():
            yield _Text(f"volume option {excerpt(name)}", value, may_have_template=True)
    if mount.tmpfs_options is not None:
        yield from (_Text("tmpfs option", word) for option in mount.tmpfs_options.options for word in option)
