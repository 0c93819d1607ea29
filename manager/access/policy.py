"""Which permissions of the cluster's policy a task needs. Pure."""

from pyswarm.common.docker.volume_drivers import lies_elsewhere
from pyswarm.common.types.container import Mount, Privileges, SELinuxContext
from pyswarm.common.types.service import TaskSpec
from pyswarm.common.values.plain_options import PLAIN_OPTIONS

#: Options of mount(8) that show a folder of the host at another place.
_BINDING = frozenset({"bind", "rbind", "move"})
_NETWORKS = {name: f"network-{name}" for name in ("host", "none", "bridge")}
#: What users call the things that need each permission.
WORDS = {
    **{o.permission: f"--{o.flag} {o.restricted_value}".rstrip() for o in PLAIN_OPTIONS if o.permission},
    "bind": "a bind mount", "blkio": "--blkio-weight and --device-read-bps and its like", "cap-add": "--cap-add",
    "device": "--device", "network-bridge": "--network bridge", "network-host": "--network host",
    "network-none": "--network none", "security-opt": "--security-opt",
}  # fmt: skip


def permissions_of(spec: TaskSpec) -> frozenset[str]:
    """The permissions without which tasks of ``spec`` may not run."""
    container, options = spec.container_spec, spec.pyswarm
    found = {_NETWORKS[a.target] for a in spec.networks if a.target in _NETWORKS}
    if any(mount.type == "bind" or _mounts_the_host(mount) for mount in container.mounts):
        found.add("bind")
    if container.capability_add:
        found.add("cap-add")
    if _loosens(container.privileges) or any(not _tightens(option) for option in options.security_opt):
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
    """Whether a volume may be a bind mount: the driver ``local`` passes its options to mount(8)."""
    if mount.type != "volume" or mount.volume_options is None or mount.volume_options.driver_config is None:
        return False
    driver = mount.volume_options.driver_config
    given = any(driver.options.get(key) for key in ("type", "device", "o"))
    options = driver.options.get("o", "")
    # mount(2) ignores the type of a bind mount. What a template becomes is only known on the host.
    binds = "{{" in options or not _BINDING.isdisjoint(options.split(","))
    return given and driver.name in ("", "local") and (binds or not lies_elsewhere(driver))


def _loosens(privileges: Privileges) -> bool:
    given = (privileges.seccomp, privileges.app_armor)
    return any(part is not None for part in given) or privileges.selinux_context not in (None, SELinuxContext())


def _tightens(option: str) -> bool:
    return option in ("no-new-privileges", "no-new-privileges=true", "no-new-privileges:true")
