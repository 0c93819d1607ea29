"""Works out which permissions of the swarm's policy a task needs. The policy is the swarm's list of the
permissions that services may use. Pure.

- ``bind`` is needed for a bind mount, and for a volume whose options may mount a directory or device of the host.
- ``network-host``, ``network-none`` and ``network-bridge`` are needed for the Docker engine's network of that
  name.
- ``cap-add`` is needed for added capabilities, ``device`` for devices, and ``blkio`` for limits on a device's
  rate.
- ``security-opt`` is needed for seccomp, AppArmor or SELinux settings, and for every security option but one that
  turns ``no-new-privileges`` on.
- An option in the table ``PLAIN_OPTIONS``, such as ``--privileged``, needs the permission that this table gives
  it, if any. ``--pid`` and ``--ipc`` need their permissions only with the value ``host``.

``manager.control.validate.specs.check_policy`` refuses a spec that needs a permission which the policy does not
allow.
"""

from pyswarm.common.docker.volume_drivers import is_off_host_disk
from pyswarm.common.types.container import Mount, Privileges, SELinuxContext
from pyswarm.common.types.service import TaskSpec
from pyswarm.common.values.plain_options import PLAIN_OPTIONS

#: Options of mount(8) that show a folder of the host at another place.
_BINDING = frozenset({"bind", "rbind", "move"})
_NETWORKS = {name: f"network-{name}" for name in ("host", "none", "bridge")}
#: For each permission, the words by which error messages name the options that need it.
WORDS = {
    **{o.permission: f"--{o.flag} {o.restricted_value}".rstrip() for o in PLAIN_OPTIONS if o.permission},
    "bind": "a bind mount", "blkio": "--blkio-weight and --device-read-bps and its like", "cap-add": "--cap-add",
    "device": "--device", "network-bridge": "--network bridge", "network-host": "--network host",
    "network-none": "--network none", "security-opt": "--security-opt",
}  # fmt: skip


def permissions_of(spec: TaskSpec) -> frozenset[str]:
    """Returns the names of the permissions, such as ``bind`` or ``cap-add``, that the swarm's policy has to allow
    for tasks of ``spec`` to run.
    """
    container, options = spec.container_spec, spec.pyswarm
    found = {_NETWORKS[a.target] for a in spec.networks if a.target in _NETWORKS}
    if any(mount.type == "bind" or _mounts_the_host(mount) for mount in container.mounts):
        found.add("bind")
    if container.capability_add:
        found.add("cap-add")
    if _may_loosen_confinement(container.privileges) or any(
        not _only_restricts(option) for option in options.security_opt
    ):
        found.add("security-opt")
    if options.devices:
        found.add("device")
    if (
        options.device_read_bps
        or options.device_write_bps
        or options.device_read_iops
        or options.device_write_iops
    ):
        found.add("blkio")
    found.update(option.permission for option in PLAIN_OPTIONS if option.needs_permission(option.value_in(spec)))
    return frozenset(found)


def _mounts_the_host(mount: Mount) -> bool:
    """Returns whether a volume mount may in fact mount a directory or device of the host. The driver ``local``
    passes its options to mount(8).
    """
    if mount.type != "volume" or mount.volume_options is None or mount.volume_options.driver_config is None:
        return False
    driver = mount.volume_options.driver_config
    given = any(driver.options.get(key) for key in ("type", "device", "o"))
    options = driver.options.get("o", "")
    # mount(2) ignores the type of a bind mount. What a template becomes is only known on the host.
    binds = "{{" in options or not _BINDING.isdisjoint(options.split(","))
    return given and driver.name in ("", "local") and (binds or not is_off_host_disk(driver))


def _may_loosen_confinement(privileges: Privileges) -> bool:
    """Returns whether the privileges have any seccomp, AppArmor or SELinux setting. Such a setting may weaken the
    container's confinement.
    """
    given = (privileges.seccomp, privileges.app_armor)
    return any(part is not None for part in given) or privileges.selinux_context not in (None, SELinuxContext())


def _only_restricts(option: str) -> bool:
    """Returns whether a security option turns ``no-new-privileges`` on, which can only restrict the container
    further.
    """
    return option in ("no-new-privileges", "no-new-privileges=true", "no-new-privileges:true")
