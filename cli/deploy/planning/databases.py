"""Refuses a deployment that starts a second database server on one data directory. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Any

import msgspec

from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.databases import shared_database_warnings
from pyswarm.common.types import ServiceSpec

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service


def require_one_writer(specs: Iterable[Mapping[str, Any]], deployed: Mapping[str, Service]) -> None:
    """Raises CliError if one of the specs would newly let several replicas share a database's volume. A
    ``deployed`` service that does so already can still be updated.
    """
    for spec in specs:
        present = deployed.get(spec["Name"])
        before = msgspec.convert(present["Spec"], ServiceSpec) if present is not None else None
        refusals = list(shared_database_warnings(msgspec.convert(spec, ServiceSpec), before))
        if refusals:
            raise CliError(refusals[0])
