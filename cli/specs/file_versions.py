"""Reads the version number of a secret's or config's content from the API's objects. In pyswarm, each update of
the content makes a new version.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SecretOrConfig
    from pyswarm.cli.api.types.specs import FileReference


def newest_version(obj: SecretOrConfig | FileReference) -> int:
    """Returns the version number of the content (``Pyswarm.Version``) in a secret or config, or in a service's
    reference to one. Each update of the content makes a new version. The result is 1 if the object has no such
    field.
    """
    return (obj.get("Pyswarm") or {}).get("Version", 1)
