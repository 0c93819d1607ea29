"""Warns of mistaken pyswarm labels on networks, nodes, secrets and configs. For services, the managers give these
warnings.
"""

from collections.abc import Collection

from pyswarm.cli.shared.output import warn
from pyswarm.common.text import escaped


def warn_of_labels(keys: Collection[str], kind: str) -> None:
    """Prints a warning for each label that seems to be meant for pyswarm, but has no effect on an object of this
    ``kind``, such as ``network``. At most ten warnings are printed.
    """
    if any(key.lower().startswith("p") for key in keys):
        # Imported here, as loading the stored types makes a command start slower.
        from pyswarm.common.services.known_labels import label_warnings

        warn(None, [escaped(warning) for warning in label_warnings(keys, kind)])
