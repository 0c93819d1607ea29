"""Declares the options that ``service create`` and ``service update`` share."""

import shlex
from collections.abc import Callable
from typing import Any

import click

from pyswarm.cli.parsing.base import ParsedType, together
from pyswarm.cli.parsing.spellings import duration_type
from pyswarm.cli.shared.units import parse_bit_rate, parse_cpus, parse_int, parse_ratio, parse_size, parse_uint
from pyswarm.cli.specs.domains import setting_type
from pyswarm.cli.specs.values import LOG_OPTION, POSITIVE_DURATION, SWAP, SWAPPINESS, parse_positive_duration
from pyswarm.common.docker import labels
from pyswarm.common.values.plain_options import PLAIN_OPTIONS, PlainOption

_SIZE = ParsedType("bytes", parse_size)
_CPUS = ParsedType("decimal", parse_cpus)
_BIT_RATE = ParsedType("rate", parse_bit_rate)
_UINT = ParsedType("uint", parse_uint)
_INT = ParsedType("int", parse_int)
_RATIO = ParsedType("float", parse_ratio)
SHELL_WORDS = ParsedType("command", shlex.split)

#: Docker's options that are refused by name.
REFUSED = ("credential-spec",)

Declare = Callable[[Callable[..., Any]], Callable[..., Any]]


def _option(*names: str, **kwargs: Any) -> Declare:
    return click.option(*names, **kwargs)


def _update_options(kind: str, operation: str, actions: list[str]) -> tuple[Declare, ...]:
    """Returns the declarations of the six options ``--KIND-*`` that say how an update or a rollback replaces
    tasks.

    ``operation`` is the word for that in the help texts, and ``actions`` are the choices of
    ``--KIND-failure-action``.
    """
    return (
        _option(f"--{kind}-delay", type=POSITIVE_DURATION, help=f"Delay between task {operation}s [0s]"),
        _option(
            f"--{kind}-failure-action", type=click.Choice(actions), help=f"Action on {operation} failure [pause]"
        ),
        _option(
            f"--{kind}-max-failure-ratio",
            type=_RATIO,
            help=f"Failure rate to tolerate during a task {operation} [0]",
        ),
        _option(
            f"--{kind}-monitor", type=POSITIVE_DURATION, help="Time to monitor each new task for failure [5s]"
        ),
        _option(
            f"--{kind}-order",
            type=click.Choice(["start-first", "stop-first"]),
            help=f"{operation.capitalize()} order [stop-first]",
        ),
        _option(f"--{kind}-parallelism", type=_UINT, help=f"Tasks per {operation} batch, 0 for all [1]"),
    )


def _plain_option(option: PlainOption) -> Declare:
    """Returns the click decorator that declares a single-valued service option, such as ``--shm-size``, from its
    row in the table ``PLAIN_OPTIONS``.
    """

    def parse(text: str) -> int:
        number = parse_size(text) if option.kind == "bytes" else parse_int(text)
        option.check(number)
        return number

    flag = f"--{option.flag}"
    if option.kind == "switch":
        return _option(flag, is_flag=True, default=None, help=option.help)
    if option.kind == "text":
        choices = click.Choice(["", *option.choices]) if option.choices else None
        return _option(flag, type=choices, metavar=option.metavar, help=option.help)
    return _option(flag, type=ParsedType(option.kind, parse), metavar=option.metavar, help=option.help)


_SHARED = (
    *map(_plain_option, PLAIN_OPTIONS),
    _option("--cap-add", multiple=True, metavar="CAPABILITY", help="Add Linux capabilities"),
    _option("--cap-drop", multiple=True, metavar="CAPABILITY", help="Drop Linux capabilities"),
    _option("-d", "--detach", is_flag=True, help="Exit immediately instead of waiting for convergence"),
    _option(
        "--domain-allow",
        multiple=True,
        type=setting_type("cidr", labels.DOMAIN_ALLOW_LABEL),
        help="Serve only clients from these networks",
    ),
    _option(
        "--domain-auth",
        type=setting_type("secret", labels.DOMAIN_AUTH_LABEL),
        help="Ask for a password from this secret in htpasswd format",
    ),
    _option("--domain-certificate", metavar="SECRET", help="Secret with your own certificate chain and key"),
    _option(
        "--domain-errors",
        type=setting_type("action", labels.DOMAIN_ERRORS_LABEL),
        help="Whether 5xx responses cause warnings and fail canaries: warn or ignore [warn]",
    ),
    _option(
        "--domain-port",
        type=setting_type("port", labels.DOMAIN_PORT_LABEL),
        help="Port on which tasks serve HTTP [the image's, else 80]",
    ),
    _option(
        "--domain-protocol",
        type=setting_type("protocol", labels.DOMAIN_PROTOCOL_LABEL),
        help="What tasks speak: http, or h2c for gRPC [http]",
    ),
    _option(
        "--domain-redirect",
        multiple=True,
        type=setting_type("name", labels.DOMAIN_REDIRECT_LABEL),
        help="Redirect these names to the first domain",
    ),
    _option("--domain-sticky", is_flag=True, default=None, help="Keep each client on one task, with a cookie"),
    _option(
        "--domain-timeout",
        type=setting_type("duration", labels.DOMAIN_TIMEOUT_LABEL),
        help="How long a task may be silent in a request [5m]",
    ),
    _option("--endpoint-mode", type=click.Choice(["vip", "dnsrr"]), help="Endpoint mode [vip]"),
    _option("--entrypoint", type=SHELL_WORDS, help="Overwrite the default ENTRYPOINT of the image"),
    _option("--health-cmd", metavar="COMMAND", help="Command to run to check health"),
    _option("--health-interval", type=POSITIVE_DURATION, help="Time between running the check"),
    _option("--health-retries", type=_INT, help="Consecutive failures needed to report unhealthy"),
    _option("--health-start-interval", type=POSITIVE_DURATION, help="Time between checks during the start period"),
    _option("--health-start-period", type=POSITIVE_DURATION, help="Start period before retries count as failures"),
    _option("--health-timeout", type=POSITIVE_DURATION, help="Maximum time to allow one check to run"),
    _option("--hostname", help='Container hostname; may be a template ("{{.Node.Hostname}}")'),
    _option("--init", is_flag=True, default=None, help="Use an init inside each service container"),
    _option("--isolation", help="Only default is accepted; the others are for Windows"),
    _option("--limit-cpu", type=_CPUS, help="Limit CPUs"),
    _option("--limit-egress", type=_BIT_RATE, help="Limit a task's total outgoing bandwidth (e.g. 10mbit)"),
    _option("--limit-ingress", type=_BIT_RATE, help="Limit a task's total incoming bandwidth (e.g. 10mbit)"),
    _option("--limit-memory", type=_SIZE, help="Limit Memory"),
    _option("--limit-pids", type=_UINT, help="Limit maximum number of processes [0: unlimited]"),
    _option("--log-driver", metavar="DRIVER", help="Logging driver for the service"),
    _option("--log-opt", multiple=True, type=LOG_OPTION, metavar="KEY=VALUE", help="Logging driver options"),
    _option("--max-concurrent", type=_UINT, help="Job tasks to run concurrently [same as --replicas]"),
    _option("--memory-swap", type=SWAP, help="Swap in addition to the memory limit, -1 for unlimited"),
    _option("--memory-swappiness", type=SWAPPINESS, help="Swappiness on cgroup v1 (0-100, -1: the host's)"),
    _option("--no-healthcheck", is_flag=True, help="Disable any container-specified HEALTHCHECK"),
    _option("--no-resolve-image", is_flag=True, help="Do not resolve the image tag to a digest"),
    _option("-q", "--quiet", is_flag=True, help="Suppress progress output"),
    _option("--read-only", is_flag=True, default=None, help="Mount the container's root filesystem as read only"),
    _option("--replicas", type=_UINT, help="Number of tasks; for a job, the number of completions"),
    _option("--replicas-max-per-node", type=_UINT, help="Maximum number of tasks per node [0: unlimited]"),
    _option("--reserve-cpu", type=_CPUS, help="Reserve CPUs"),
    _option("--reserve-memory", type=_SIZE, help="Reserve Memory"),
    _option(
        "--restart-condition",
        type=click.Choice(["none", "on-failure", "any"]),
        help="When to restart [any]",
    ),
    _option("--restart-delay", type=POSITIVE_DURATION, help="Delay between restart attempts [5s]"),
    _option("--restart-max-attempts", type=_UINT, help="Maximum number of restarts before giving up"),
    _option("--restart-window", type=POSITIVE_DURATION, help="Window used to evaluate the restart policy"),
    *_update_options("rollback", "rollback", ["pause", "continue", "rollback"]),
    _option("--schedule", metavar="CRON", help='Run a job at these times, such as "0 3 * * *"; "" removes it'),
    _option("--schedule-timezone", metavar="ZONE", help="Time zone of the schedule, such as Europe/Berlin [UTC]"),
    _option(
        "--stop-grace-period", type=POSITIVE_DURATION, help="Time to wait before force killing a container [10s]"
    ),
    _option("--stop-signal", help="Signal to stop the container"),
    _option("-t", "--tty", is_flag=True, default=None, help="Allocate a pseudo-TTY"),
    _option(
        "--update-canary",
        type=_UINT,
        help="Replicas to update before waiting for 'service promote', 0 for all [0]",
    ),
    *_update_options("update", "update", ["pause", "continue", "rollback"]),
    _option(
        "--update-progress-deadline",
        type=duration_type(parse_positive_duration),
        help="Time an update may make no progress, 0 for no limit [10m]",
    ),
    _option(
        "--update-promote-after",
        type=duration_type(parse_positive_duration),
        help="Promote canaries that have been ready for this long, 0 to wait for you [0]",
    ),
    _option("-u", "--user", help="Username or UID (format: <name|uid>[:<group|gid>])"),
    _option(
        "--volume-placement",
        type=click.Choice(["follow", "free"]),
        help="Whether tasks stay on the nodes that hold their named volumes [follow]",
    ),
    _option("-w", "--workdir", help="Working directory inside the container"),
    _option("--with-registry-auth", is_flag=True, help="Send your registry credentials to the nodes"),
)


def shared_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Decorates a command with all options that ``service create`` and ``service update`` share."""
    return together(*_SHARED)(function)
