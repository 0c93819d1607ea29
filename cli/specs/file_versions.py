"""Reads the version number of a secret or config from the API's objects."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SecretOrConfig
    from pyswarm.cli.api.types.specs import ConfigReference, SecretReference


def newest_version(obj: SecretOrConfig | SecretReference | ConfigReference) -> int:
    """Returns the version number in a secret or config, or in a service's reference to one. It is 1 if the object
    has none.
    """
    return (obj.get("Pyswarm") or {}).get("Version", 1)
