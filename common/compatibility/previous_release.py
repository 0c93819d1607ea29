"""All that a swarm needs while some of its hosts still run the previous release, 0.10. Pure.

A swarm has hosts of at most two releases: this release and the previous release. A host of an older release is
refused, and has to be upgraded through each later release in ``RELEASES`` first.

Whatever this release adds passes one gate, the format ``NEW_FORMAT``:

- A new stored field is marked with ``Since(11)``. The store refuses a value in it until all managers are upgraded.
  Code that fills in the field without a user's request first asks ``Store.can_store(NEW_FORMAT)``.
- A new behaviour of agents is asked only of a node for which ``runs_this_release`` returns True.

The next release deletes these marks and questions. See docs/design/raft.md, "Managers of two releases".
It also deletes what only the previous release reads, which is ``lists_files`` in the check of a stack, and the
conversion of the proxy's state file in ``overlay/proxy/reconcile.py``, which every host has run by then.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from pyswarm.common.causes import ErrorCause
from pyswarm.common.command_lines import command_line, in_quotes
from pyswarm.common.compatibility.node_formats import reported_format
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.text import abridged, version_numbers
from pyswarm.common.types import NodeDescription

#: The releases through which an older swarm is upgraded, oldest first, with the commits from which they are
#: installed. The first release upgrades every release before it.
RELEASES: Final = {"0.9": "5542d402", "0.10": "a8691a2c"}
#: The previous release.
VERSION: Final = list(RELEASES)[-1]
#: The format of the previous release. Every host reads this format, so it may always be stored and sent.
FORMAT: Final = 10
#: The format of whatever the previous release does not know.
NEW_FORMAT: Final = 11


def runs_this_release(description: NodeDescription) -> bool:
    """Returns whether a node has reported that it runs this release or a later one. That is False for a node that
    has never reported.
    """
    return reported_format(description) >= NEW_FORMAT


def release_of(format_number: int) -> str:
    """Returns the release whose newest format is ``format_number``. Release 0.1 reports no format, which is 0."""
    return f"0.{max(format_number, 1)}"


def releases_after(release: str) -> list[str]:
    """Returns the releases through which a host of ``release`` has to go before this release, in order."""
    return [later for later in RELEASES if version_numbers(later) > version_numbers(release)]


def upgrade_advice(
    releases: Mapping[str, str], arguments_for: Callable[[Sequence[str]], Sequence[str]], all_hosts: Sequence[str]
) -> str:
    """Returns the line that refuses to upgrade a swarm with hosts that are older than the previous release.

    ``releases`` has the release of each of these hosts, such as ``0.5``, by the host's name. ``arguments_for``
    returns the arguments with which ``swarm upgrade`` upgrades only the named hosts, because a release refuses to
    upgrade a newer host. ``all_hosts`` are the arguments for the whole swarm.
    """
    hosts = abridged([f"{name} runs pyswarm {release}" for name, release in sorted(releases.items())])
    way = releases_after(min(releases.values(), key=version_numbers))
    back = "git checkout -"

    def upgrade_with(checkout: str, destinations: Sequence[str]) -> str:
        upgrade = command_line("pyswarm swarm upgrade", *destinations)
        return in_quotes(f"{checkout} && pipx install --force . && {upgrade}")

    commands: list[str] = []
    for step in way:
        checkout = command_line("git checkout", RELEASES[step])
        older = [name for name, release in releases.items() if step in releases_after(release)]
        # Git goes back by one checkout only, so each step starts from the user's own branch.
        commands.append(upgrade_with(f"{back} && {checkout}" if commands else checkout, arguments_for(older)))
    return (
        f"{hosts}: upgrade the swarm to {' and then to '.join(way)} first. In a clone of pyswarm, run "
        f"{', then '.join(commands)}, and then {upgrade_with(back, all_hosts)}"
    )


def host_advice(host: str, format_number: int) -> str:
    """Returns the line that refuses the host named ``host``, which is older than the previous release.

    The advice is to upgrade the host by hand, because an earlier release's ``swarm upgrade`` refuses a swarm that
    has newer hosts.
    """
    release = release_of(format_number)
    way = releases_after(release)
    checkouts = (command_line("git checkout", RELEASES[step]) for step in way)
    commands = (in_quotes(f"{checkout} && deploy/install.sh --upgrade") for checkout in checkouts)
    return (
        f"{host} runs pyswarm {release}: upgrade it to {' and then to '.join(way)} first. In a clone of "
        f"pyswarm on that host, run {', and then '.join(commands)}"
    )


def require_supported(host: str, format_number: int) -> None:
    """Raises FailedPrecondition if the host named ``host`` is older than the previous release. ``format_number``
    is the newest format that the host has just reported, or 0 if it has reported none.
    """
    if format_number < FORMAT:
        raise FailedPrecondition(host_advice(host, format_number), ErrorCause.RELEASE_TOO_OLD)


def require_supported_node(description: NodeDescription) -> None:
    """Raises FailedPrecondition if the description that an agent has just sent is that of a release before the
    previous release.
    """
    require_supported(description.hostname, reported_format(description))
