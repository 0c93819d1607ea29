"""All that a swarm needs while some of its hosts still run the previous release, 0.10. Pure.

A swarm has hosts of at most two releases: this release and the previous release. A host of an older release is
refused, and has to be upgraded to the previous release first.

Whatever this release adds passes one gate, the format ``NEW_FORMAT``:

- A new stored field is marked with ``Since(11)``. The store refuses a value in it until all managers are upgraded.
  Code that fills in the field without a user's request first asks ``Store.can_store(NEW_FORMAT)``.
- A new behaviour of agents is asked only of a node for which ``runs_this_release`` returns True.

The next release deletes these marks and questions. See docs/design/raft.md, "Managers of two releases".
It also deletes ``overlay/etcd/previous_values.py``, which reads what a leader of the previous release writes;
``overlay/dns/previous_sockets.py`` and the firewall's ``_PREVIOUS_OPENINGS``, which clear up after its resolver;
the job ``VERIFY_BACKUP`` in ``proto/jobs.py``, which only such a leader orders; and the fields that only that
release reads: ``keeps_groups``, ``keeps_any_spelling``, ``needs_upgrade`` and ``reports_pause``.
"""

from collections.abc import Mapping, Sequence
from typing import Final

from pyswarm.common.causes import ErrorCause
from pyswarm.common.command_lines import command_line, in_quotes
from pyswarm.common.compatibility import old_causes
from pyswarm.common.compatibility.node_formats import reported_format
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.text import abridged
from pyswarm.common.types import NodeDescription

#: The previous release, and the commit from which it is installed.
VERSION: Final = "0.10"
COMMIT: Final = "a8691a2c"
#: The format of the previous release. Every host reads this format, so it may always be stored and sent.
FORMAT: Final = 10
#: The format of whatever the previous release does not know.
NEW_FORMAT: Final = 11
#: Today's names of the daemon's settings, by the former names that only the previous release still accepts.
RENAMED_SETTINGS: Final = {"engine-patience": "engine-timeout"}
#: The path at which a joining host of the previous release asks for its certificate if it has a data-path address.
DATA_PATH_CERTIFICATE_PATH: Final = "/v2/certificate"

# A leader of the previous release may have stored texts without their causes, and sends them like that to agents
# and gateways. An agent of that release may report such a status from its task database. These functions add the
# causes. Such hosts also decide by the words, so the texts in ``tests/golden/older_texts.json`` must stay for now.
received_task: Final = old_causes.of_task
received_status: Final = old_causes.of_status
received_service: Final = old_causes.of_service
received_node: Final = old_causes.of_node


def runs_this_release(description: NodeDescription) -> bool:
    """Returns whether a node has reported that it runs this release or a later one. That is False for a node that
    has never reported.
    """
    return reported_format(description) >= NEW_FORMAT


def release_of(format_number: int) -> str:
    """Returns the release whose newest format is ``format_number``. Release 0.1 reports no format, which is 0."""
    return f"0.{max(format_number, 1)}"


def upgrade_advice(releases: Mapping[str, str], older_hosts: Sequence[str], all_hosts: Sequence[str]) -> str:
    """Returns the line that refuses to upgrade a swarm with hosts that are older than the previous release.

    ``releases`` has the release of each of these hosts, such as ``0.5``, by the host's name. ``older_hosts`` are
    the arguments with which ``swarm upgrade`` upgrades only these hosts, because the previous release refuses to
    upgrade a newer host. ``all_hosts`` are the arguments for the whole swarm.
    """
    hosts = abridged([f"{name} runs pyswarm {release}" for name, release in sorted(releases.items())])

    def upgrade_with(revision: str, destinations: Sequence[str]) -> str:
        checkout = command_line("git checkout", revision)
        upgrade = command_line("pyswarm swarm upgrade", *destinations)
        return in_quotes(f"{checkout} && pipx install --force . && {upgrade}")

    return (
        f"{hosts}: upgrade the swarm to {VERSION} first. In a clone of pyswarm, run "
        f"{upgrade_with(COMMIT, older_hosts)}, and then {upgrade_with('-', all_hosts)}"
    )


def host_advice(host: str, format_number: int) -> str:
    """Returns the line that refuses the host named ``host``, which is older than the previous release.

    The advice is to upgrade the host by hand, because the previous release's ``swarm upgrade`` refuses a swarm
    that has newer hosts.
    """
    return (
        f"{host} runs pyswarm {release_of(format_number)}: upgrade it to {VERSION} first. In a clone of "
        f"pyswarm on that host, run 'git checkout {COMMIT} && deploy/install.sh --upgrade'"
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
