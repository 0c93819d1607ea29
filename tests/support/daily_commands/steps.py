"""The steps of which a sequence of daily commands consists."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class Publish:
    """Points the project's tag at a release in the registry."""

    release: int


@dataclass(frozen=True)
class Delete:
    """Deletes a release in the registry."""

    release: int


@dataclass(frozen=True)
class EnginePull:
    """Runs ``docker pull`` for the project's tag on the host's engine."""


@dataclass(frozen=True)
class Write:
    """Writes the Compose file. Each service has the project's tag as its ``image``, and the given keys. A key
    whose value is None is left out.
    """

    services: Mapping[str, Mapping[str, Any]]


@dataclass(frozen=True)
class Source:
    """Writes a Dockerfile whose image has this release."""

    release: str


@dataclass(frozen=True)
class MoveIn:
    """Moves pyswarm's copy of the project in. Docker Compose runs all steps before this step for both copies."""


@dataclass(frozen=True)
class Command:
    """A command with its outcome under Docker Compose.

    An outcome has these words: ``exit=1`` if the command fails, ``run=2`` for the release that ``run`` has used,
    and ``web=2`` for the release of each running container, with a ``*`` if the container is new.
    """

    words: str
    outcome: str
    #: The row of ``DIFFERENCES`` that allows pyswarm another outcome, and that outcome.
    declared: tuple[str, str] | None = None


Step = Publish | Delete | EnginePull | Write | Source | MoveIn | Command
