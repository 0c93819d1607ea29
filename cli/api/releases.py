"""Refuses a daemon that is older than the previous release. Pure.

Such a daemon ignores what it does not know: it would run a scheduled job at once, and serve a protected domain to
everybody. This is the client's only check of the daemon's release.
"""

import re

from pyswarm.cli.shared.errors import CliError
from pyswarm.common.text import version_numbers
from pyswarm.common.version import VERSION

#: The paths that a daemon of any release is asked for. ``swarm upgrade`` needs them to name the hosts that are too
#: old, also in a swarm that is locked.
_PATHS_OF_ALL_RELEASES = ("/_ping", "/version", "/info", "/nodes", "/swarm", "/swarm/unlockkey", "/swarm/unlock")
#: The requests for a single node pass too, so that a host that is gone can be demoted and removed beforehand.
_NODE_PREFIX = "/nodes/"


def require_supported_daemon(server: str, host: str, path: str) -> None:
    """Raises CliError if the daemon at ``host`` is too old for a request for ``path``. ``server`` is the daemon's
    ``Server`` header, such as ``pyswarm/0.5.0 (linux)``.
    """
    found = re.match(r"pyswarm/(\d+\.\d+)", server)
    is_for_all_releases = path in _PATHS_OF_ALL_RELEASES or path.startswith(_NODE_PREFIX)
    if found is None or is_for_all_releases or VERSION.startswith(f"{found[1]}."):
        return
    # Imported here, as commands start faster without the swarm's types.
    from pyswarm.common.compatibility import previous_release

    if version_numbers(found[1]) < version_numbers(previous_release.VERSION):
        raise CliError(
            f"{host} runs pyswarm {found[1]}: upgrade the swarm to {previous_release.VERSION} first. "
            "'pyswarm swarm upgrade' prints the commands for that"
        )
