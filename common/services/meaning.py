"""Compares task specs by their effect on the container. Pure.

Some clients write the default values into the specs that they send. That alone must not replace any task, and
neither must the spellings in which a Compose project differs from a stack of the same file.
"""

import posixpath
from typing import Any, Final, TypeVar

from msgspec.structs import replace

from pyswarm.common.docker.file_limits import SECRETS_FOLDER
from pyswarm.common.docker.image_volumes import without_volumes
from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.docker.secrets_configs import file_keys
from pyswarm.common.types import (
    SECOND_NS,
    ContainerSpec,
    HealthConfig,
    Mount,
    RestartPolicy,
    ServiceSpec,
    TaskSpec,
)
from pyswarm.common.types.container import (
    AppArmor,
    BindOptions,
    Driver,
    FileTarget,
    Privileges,
    Seccomp,
    SELinuxContext,
    TmpfsOptions,
    VolumeOptions,
)

T = TypeVar("T")

_RESTART: Final = RestartPolicy(condition="any", delay_ns=5 * SECOND_NS, max_attempts=0, window_ns=0)
#: The fields in which most different specs differ. They are compared first, as an update compares each task.
_TELLING: Final = ("image", "env", "args", "command", "labels")
_STOP_GRACE_NS: Final = 10 * SECOND_NS
_PROPAGATION: Final = "rprivate"


def means_same(spec: TaskSpec, other: TaskSpec) -> bool:
    """Returns whether two task specs are equivalent, so that a field left unset equals its default value."""
    first, second = spec.container_spec, other.container_spec
    if spec.force_update != other.force_update or any(getattr(first, n) != getattr(second, n) for n in _TELLING):
        return False
    return file_keys(first) == file_keys(second) and normalized(spec) == normalized(other)


def normalized(spec: TaskSpec) -> TaskSpec:
    """Returns a task's spec in a normal form for comparing: with defaults filled in, and without the mounts that
    pyswarm has added for the ``VOLUME`` paths of the image.
    """
    policy = spec.restart_policy
    return replace(
        spec,
        runtime=spec.runtime or "container",
        restart_policy=RestartPolicy(
            condition=policy.condition,
            delay_ns=_or(policy.delay_ns, _RESTART.delay_ns),
            max_attempts=policy.max_attempts or 0,
            window_ns=policy.window_ns or 0,
        ),
        container_spec=_container(without_volumes(spec).container_spec),
    )


def _or(value: T | None, default: T) -> T:
    return default if value is None else value


def _container(spec: ContainerSpec) -> ContainerSpec:
    """Returns the container spec in a normal form for comparing, in which an unset stop grace period, health
    check, mount option or security profile equals its default, and the paths of secrets and configs are absolute.
    """
    return replace(
        spec,
        secrets=tuple(replace(ref, file=_in_folder(ref.file, SECRETS_FOLDER)) for ref in spec.secrets),
        configs=tuple(replace(ref, file=_in_folder(ref.file, "/")) for ref in spec.configs),
        stop_grace_period_ns=_or(spec.stop_grace_period_ns, _STOP_GRACE_NS),
        healthcheck=_health(spec.healthcheck),
        mounts=tuple(_mount(mount) for mount in spec.mounts),
        privileges=_privileges(spec.privileges),
    )


def _in_folder(file: FileTarget, folder: str) -> FileTarget:
    return replace(file, name=posixpath.join(folder, file.name))


def _privileges(given: Privileges) -> Privileges:
    """Returns the privileges with None for each security profile that is only the default."""
    return replace(
        given,
        seccomp=None if given.seccomp in (Seccomp(), Seccomp(mode="default")) else given.seccomp,
        app_armor=None if given.app_armor in (AppArmor(), AppArmor(mode="default")) else given.app_armor,
        selinux_context=None if given.selinux_context == SELinuxContext() else given.selinux_context,
    )


def _health(check: HealthConfig | None) -> HealthConfig | None:
    """Returns the health check in a normal form for comparing: None if nothing is set."""
    if check is None or check == HealthConfig():
        return None
    # The other fields mean nothing when the check is turned off.
    return HealthConfig(test=check.test) if check.test[:1] == ("NONE",) else check


def _mount(mount: Mount) -> Mount:
    """Returns the mount in a normal form for comparing, with the default options of its type filled in."""
    changed: dict[str, Any] = {"consistency": "" if mount.consistency == "default" else mount.consistency}
    if mount.type == "bind":
        bind = mount.bind_options or BindOptions()
        # Whether a missing directory is created makes no difference to a container that has mounted it.
        changed["bind_options"] = replace(
            bind, propagation=bind.propagation or _PROPAGATION, create_mountpoint=False
        )
    elif mount.type == "tmpfs":
        changed["tmpfs_options"] = mount.tmpfs_options or TmpfsOptions()
    elif mount.type == "volume":
        volume = mount.volume_options or VolumeOptions()
        driver = volume.driver_config or Driver()
        changed["volume_options"] = replace(volume, driver_config=replace(driver, name=driver.name or "local"))
    return replace(mount, **changed)


def only_takes_over(spec: ServiceSpec, present: ServiceSpec) -> bool:
    """Returns whether an update only makes a stack's service a Compose project's service, or undoes that."""
    if (PROJECT_LABEL in spec.labels) == (PROJECT_LABEL in present.labels):
        return False
    is_same_work = (spec.mode, spec.pyswarm.image_key) == (present.mode, present.pyswarm.image_key)
    return is_same_work and means_same(spec.task_template, present.task_template)
