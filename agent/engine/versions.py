"""Which version of the engine's API is used, and which options an engine is too old for. Pure."""

from collections.abc import Iterator

from pyswarm.agent.engine.endpoints import MAC_API
from pyswarm.agent.engine.errors import EngineError
from pyswarm.agent.engine.mounts import tmpfs_text
from pyswarm.common.types import Task
from pyswarm.common.types.container import BindOptions, Mount, TmpfsOptions, VolumeOptions

Api = tuple[int, int]

#: Every engine in use supports it. A newer version is only used for something that needs it.
API: Api = (1, 41)
#: The newest version with something that services can ask for.
NEWEST_API: Api = (1, 46)
#: The first engine release that supports a version, as users know it.
_ENGINES: dict[Api, str] = {(1, 44): "25.0", (1, 45): "26.0", (1, 46): "27.0"}


class EngineTooOld(EngineError):
    """The task asks for something that this engine would ignore without an error."""


def parse(text: str) -> Api:
    """Parses a version such as ``1.41``."""
    major, _, minor = text.partition(".")
    return int(major), int(minor or 0)


def choose_api(newest: str, oldest: str) -> Api:
    """The version to use: up to 1.46 with engines that take MAC addresses, else 1.41 or the nearest supported."""
    high, low = parse(newest), parse(oldest)
    wanted = min(high, NEWEST_API) if high >= MAC_API else API
    return max(low, min(high, wanted))


def manifests_wait(engine_version: str) -> bool:
    """Whether manifests, like layers, wait for their turn to be downloaded."""
    major = engine_version.partition(".")[0]
    return major.isdecimal() and int(major) >= 29


def check_engine(task: Task, api: Api, engine_version: str) -> None:
    """Raises EngineTooOld for the first option that needs a newer API than ``api``."""
    for option, needed in _needs(task):
        if api < needed:
            version = engine_version.partition("+")[0] or "an older one"
            raise EngineTooOld(
                f"{option} needs Docker Engine {_ENGINES[needed]} or newer; this node has {version}"
            )


def _needs(task: Task) -> Iterator[tuple[str, Api]]:
    spec = task.spec.container_spec
    if spec.healthcheck is not None and spec.healthcheck.start_interval_ns:
        yield "health-start-interval", (1, 44)
    for mount in spec.mounts:
        yield from _mount_needs(mount)


def _mount_needs(mount: Mount) -> Iterator[tuple[str, Api]]:
    bind = mount.bind_options or BindOptions()
    if bind.read_only_non_recursive:
        yield "bind-recursive=writable", (1, 44)
    if bind.read_only_force_recursive:
        yield "bind-recursive=readonly", (1, 44)
    if (mount.volume_options or VolumeOptions()).subpath:
        yield "volume-subpath", (1, 45)
    if (mount.tmpfs_options or TmpfsOptions()).options and not tmpfs_text(mount):
        yield "a tmpfs option", (1, 46)
