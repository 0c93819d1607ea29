"""The command ``pyswarm doctor``, which diagnoses problems on this host."""

import subprocess
import sys
from pathlib import Path

import click

from pyswarm.cli.api.choice import chosen_endpoint, default_endpoint
from pyswarm.cli.api.endpoint import DEFAULT_HOST
from pyswarm.cli.parsing.base import command
from pyswarm.cli.shared.errors import CliError, ReportedError


@command("doctor", "pyswarm doctor\npyswarm doctor 192.0.2.1:2377    # before joining the swarm of this manager")
@click.argument("managers", metavar="[MANAGER...]", nargs=-1)
@click.option(
    "--config", metavar="FILE", default="", help="Configuration file to check if pyswarmd is not running"
)
def doctor(managers: tuple[str, ...], config: str) -> None:
    """Diagnose problems on this host.

    Works in or outside a swarm, with or without a running daemon. Each line names a problem and its
    remedy. The exit code is 1 if something is broken.
    """
    given = ["--config", config] if config else []
    # The checks run in their own process, as they import all that the daemon needs, and this command starts faster
    # without those imports.
    done = subprocess.run(
        [sys.executable, "-P", "-m", "pyswarm.daemon.doctor", "--run-dir", _run_dir(), *given, "--", *managers],
        check=False,
    )
    if done.returncode:
        raise ReportedError


def _run_dir() -> str:
    """Returns the run directory of the daemon to examine: the directory of its socket if that has pyswarmd's pid
    file, or else ``/run/pyswarm``. ``--host`` or ``--context`` names the socket, or else ``PYSWARM_HOST`` or
    ``DOCKER_HOST``. Raises CliError if one of the two options names a remote daemon.
    """
    flags = click.get_current_context().find_root().params
    is_named = flags.get("host") or flags.get("context")
    endpoint = chosen_endpoint(flags) if is_named else default_endpoint(flags)
    if is_named and endpoint.is_remote:
        raise CliError(f"doctor examines the host on which it runs: log in to {endpoint}, and run it there")
    chosen, usual = (Path(url.removeprefix("unix://")).parent for url in (endpoint.url, DEFAULT_HOST))
    return str(chosen if (chosen / "pyswarmd.pid").exists() else usual)
