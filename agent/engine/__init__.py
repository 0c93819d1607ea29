"""The agent's adapter for the Docker Engine. No other package of the agent imports the client library,
aiodocker.
"""

from pyswarm.agent.engine.api import (
    NODE_LABEL,
    RELOADED,
    Attachment,
    ContainerInfo,
    Engine,
    EngineEvent,
    ExecProcess,
    FileMount,
    HealthCheck,
    LogQuery,
    MountUser,
)
from pyswarm.agent.engine.docker import DockerEngine
from pyswarm.agent.engine.errors import (
    EngineError,
    EngineUnavailable,
    LogsUnreadable,
    NameConflict,
    NativeSwarmActive,
    NetworkBusy,
    NoSuchContainer,
    NoSuchImage,
    NoSuchNetwork,
)
from pyswarm.agent.engine.imagestore import ImageStore, LocalImage
from pyswarm.agent.engine.interruptions import OOM_EXIT_S

__all__ = [
    "NODE_LABEL",
    "OOM_EXIT_S",
    "RELOADED",
    "Attachment",
    "ContainerInfo",
    "DockerEngine",
    "Engine",
    "EngineError",
    "EngineEvent",
    "EngineUnavailable",
    "ExecProcess",
    "FileMount",
    "HealthCheck",
    "ImageStore",
    "LocalImage",
    "LogQuery",
    "LogsUnreadable",
    "MountUser",
    "NameConflict",
    "NativeSwarmActive",
    "NetworkBusy",
    "NoSuchContainer",
    "NoSuchImage",
    "NoSuchNetwork",
]
