"""The commands ``pyswarm compose stop`` and ``kill``, which stop a project's services or send their containers a
signal.
"""

import os

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.compose.project import ComposeOption
from pyswarm.cli.commands.compose.targets import services_argument, targets, timeout_option
from pyswarm.cli.deploy.applying.stopping import progress, request, stop_at_once, stop_services
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import note
from pyswarm.cli.specs.schedule import is_scheduled
from pyswarm.cli.tasks.states import is_live, is_stopped

#: The names of Linux's signals, in the order of their numbers from 1 on. The signals of the client's system may
#: have other numbers.
_SIGNALS = (
    "HUP", "INT", "QUIT", "ILL", "TRAP", "ABRT", "BUS", "FPE", "KILL", "USR1", "SEGV", "USR2", "PIPE", "ALRM",
    "TERM", "STKFLT", "CHLD", "CONT", "STOP", "TSTP", "TTIN", "TTOU", "URG", "XCPU", "XFSZ", "VTALRM", "PROF",
    "WINCH", "IO", "PWR", "SYS",
)  # fmt: skip
_REAL_TIME = {"RTMIN": 34, "RTMAX": 64}
_NUMBERS = {
    **{name: number for number, name in enumerate(_SIGNALS, 1)},
    **_REAL_TIME,
    **{f"RTMIN+{step}": _REAL_TIME["RTMIN"] + step for step in range(1, 16)},
    **{f"RTMAX-{step}": _REAL_TIME["RTMAX"] - step for step in range(1, 15)},
    **{str(number): number for number in range(1, _REAL_TIME["RTMAX"] + 1)},
}


@command("stop", "pyswarm compose stop\npyswarm compose stop -t 60 db")
@services_argument
@timeout_option
@pass_client
def stop(client: Client, services: tuple[str, ...], timeout: int | None) -> None:
    """Stop services, in the reverse order of depends_on. They keep their volumes and their number of replicas."""
    found = targets(client, services)
    stop_services(client, found.project, found.snapshot, found.names, timeout)


@command("kill", "pyswarm compose kill worker\npyswarm compose kill -s HUP proxy")
@services_argument
@click.option(
    "--remove-orphans", cls=ComposeOption, is_flag=True, help="Include services that the files no longer define"
)
@click.option("-s", "--signal", "name", default="SIGKILL", metavar="SIGNAL", help="The signal to send [SIGKILL]")
@pass_client
def kill(client: Client, services: tuple[str, ...], remove_orphans: bool, name: str) -> None:
    """Stop services with SIGKILL, or send their containers another signal."""
    number = _NUMBERS.get(name.upper().removeprefix("SIG"))
    if number is None:
        raise CliError(f"invalid signal: {name}")
    orphans = remove_orphans or os.environ.get("COMPOSE_REMOVE_ORPHANS", "").lower() in ("1", "true")
    found = targets(client, services, orphans=orphans, one_offs=True)
    snapshot, is_fatal = found.snapshot, number == _NUMBERS["KILL"]
    chosen = []
    for service in found.services:
        has_next_run = is_scheduled(service) and not is_stopped(service)
        will_run = has_next_run or any(map(is_live, snapshot.tasks_of(service)))
        if snapshot.running(service) or (is_fatal and will_run):
            chosen.append(service)
    if not chosen:
        note("No container to kill")
    elif is_fatal:
        names = [service["Spec"]["Name"] for service in chosen]
        stop_at_once(client, found.project, snapshot, names, 0, ("Killing", "Killed"))
    else:
        for service in chosen:
            progress(snapshot, snapshot.running(service), "Killing")
            request(client, service, "signal", signal=str(number))
            progress(snapshot, snapshot.running(service), "Killed")
