"""Chooses the version of the engine's API, and checks whether an engine is too old for a task's options. Pure."""

from pyswarm.agent.engine.endpoints import MAC_API
from pyswarm.agent.engine.errors import EngineError
from pyswarm.common.nodes.engine_support import Api, needs_of, too_old
from pyswarm.common.types import Task

#: The API version that is used until the engine was asked for its versions, and with engines older than API 1.44.
API: Api = (1, 41)
#: The newest version with something that services can ask for.
NEWEST_API: Api = (1, 46)


class EngineTooOld(EngineError):
    """The task uses a container option that this engine is too old for, and would ignore without an error."""


def parse(text: str) -> Api:
    """Parses a version of the engine's API, such as ``1.41``, into (major, minor)."""
    major, _, minor = text.partition(".")
    return int(major), int(minor or 0)


def choose_api(newest: str, oldest: str) -> Api:
    """Returns the API version to use with an engine that supports ``oldest`` to ``newest``.

    An engine that accepts a MAC address for each network (API 1.44) is used with its newest version up to 1.46,
    and an older engine with 1.41. If the engine does not support that version, the nearest supported version is
    used.
    """
    high, low = parse(newest), parse(oldest)
    wanted = min(high, NEWEST_API) if high >= MAC_API else API
    return max(low, min(high, wanted))


def manifests_wait(engine_version: str) -> bool:
    """Returns whether an engine of this version (29 or later) makes the download of an image's manifest wait in
    the same queue as the downloads of layers.
    """
    major = engine_version.partition(".")[0]
    return major.isdecimal() and int(major) >= 29


def check_engine(task: Task, api: Api, engine_version: str) -> None:
    """Raises EngineTooOld if the task uses a container option that needs a newer version of the engine's API than
    ``api``.
    """
    if reason := too_old(needs_of(task.spec), api, engine_version):
        raise EngineTooOld(reason)
