"""The command ``pyswarm support``, which writes an archive with the swarm's state and the hosts' logs for a bug
report.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import closing
from datetime import UTC, datetime
from itertools import chain
from pathlib import Path

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.ssh_host import destination_of
from pyswarm.cli.commands.support.archive import Archive
from pyswarm.cli.commands.support.hosts import local_run_dir, over_ssh, through_swarm
from pyswarm.cli.commands.support.redaction import Redactor
from pyswarm.cli.commands.support.state import SwarmAnswers, swarm_state
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.parsing.spellings import comma_separated
from pyswarm.cli.shared.errors import CliError, DaemonError, NoDaemon
from pyswarm.cli.shared.output import emit_lines, warn
from pyswarm.cli.shared.output_files import write_file
from pyswarm.common.version import VERSION

_MAX_NAMED = 15
#: A daemon that has not told its version after this time counts as down.
_PROBE_TIMEOUT_S = 40.0
_NOT_ALL_REDACTED = (
    "the services could not be read, so the values of their variables are not redacted where an error quotes "
    "them: look through the logs and tracebacks before you publish the archive"
)
_REMEDY = "to include a missing host, add --ssh USER@HOST, or run 'pyswarm support' on it"


@command("support", "pyswarm support\npyswarm support --node worker1 -o report.tar.gz")
@click.option("--output", "-o", metavar="FILE", help="Write to this file [pyswarm-support-DATE.tar.gz]")
@click.option(
    "--node",
    "nodes",
    metavar="NODE",
    multiple=True,
    callback=comma_separated,
    help="Of other nodes' logs, include only these",
)
@click.option(
    "--ssh",
    "destinations",
    metavar="[USER@]HOST",
    multiple=True,
    callback=comma_separated,
    help="Get this host's logs and checks over SSH",
)
@pass_client
def support(client: Client, output: str | None, nodes: tuple[str, ...], destinations: tuple[str, ...]) -> None:
    """Write an archive for a bug report.

    It has versions, the swarm's state, checks, and the daemons' logs and tracebacks of all hosts. It has no logs
    of applications, secrets, configs, tokens, commands or values of variables and of services' labels, but it does
    have names and addresses. What cannot be collected, as on a worker or while the daemon is down, is left out,
    with a warning. Nothing is sent anywhere.
    """
    destinations = tuple(map(destination_of, destinations))
    root = f"pyswarm-support-{datetime.now(UTC):%Y%m%d-%H%M%S}"
    state = _state(client, has_other_sources=bool(destinations or local_run_dir(client.host.endpoint)))
    logged_in = [over_ssh(destination) for destination in destinations]
    known = {report.hostname for report in logged_in if report.files}
    reports = chain(logged_in, through_swarm(client.host, state, nodes, known))

    archive = Archive(root, Redactor(state.answers))
    for name, answer in sorted(state.answers.items()):
        archive.add_answer(name, answer)
    missing_hosts = {}
    gaps: dict[str, str] = {}
    if "nodes" not in state.answers:
        missing_hosts["the other hosts"] = "only a manager that runs can list and reach them"
    for report in reports:
        archive.add_host(report.hostname, report.files)
        if report.error:
            missing_hosts[f"host {report.hostname}"] = report.error
        gaps |= {f"{item} of {report.hostname}": reason for item, reason in report.gaps}
    warnings = [*_by_cause(state.errors), *_by_cause(missing_hosts), *_by_cause(gaps)]
    if "services" not in state.answers:
        warnings.append(_NOT_ALL_REDACTED)
    if state.stale:
        warnings.append(f"no leader answered, so these may be stale: {', '.join(sorted(state.stale))}")
    archive.add_text("summary.txt", "\n".join([f"Written by pyswarm {VERSION}", *warnings, ""]))

    target = Path(output or f"{root}.tar.gz")
    try:
        write_file(target, archive.finish())
    except OSError as exc:
        raise CliError(f"cannot write {target}: {exc.strerror}") from exc
    warn(None, [*warnings, _REMEDY] if missing_hosts else warnings)
    emit_lines([str(target)])


def _state(client: Client, *, has_other_sources: bool) -> SwarmAnswers:
    """Collects the swarm's state from the daemon. If the daemon is down or hangs, raises NoDaemon, unless
    ``has_other_sources`` says that logs can be collected without it; the result then has only the error.
    """
    try:
        with closing(client.another(_PROBE_TIMEOUT_S)) as probe:
            probe.get("/version")
    except NoDaemon as exc:
        if not has_other_sources:
            raise
        return SwarmAnswers({}, {"the swarm's state": str(exc)}, [])
    except DaemonError:
        pass  # its engine is down, and the daemon can tell the rest
    client.host.announce()
    return swarm_state(client.host)


def _by_cause(errors: Mapping[str, str]) -> Iterator[str]:
    """Yields one warning for each distinct error, which names the items that this error has kept out of the
    archive, up to ``_MAX_NAMED`` of them. ``errors`` maps each item to its error.
    """
    missing = defaultdict(list)
    for name, error in sorted(errors.items()):
        missing[error].append(name)
    for error, names in missing.items():
        more = f" and {len(names) - _MAX_NAMED} more" if len(names) > _MAX_NAMED else ""
        yield f"left out {', '.join(names[:_MAX_NAMED])}{more}: {error}"
