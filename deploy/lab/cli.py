"""The verbs of the lab tool."""

import os
import signal
import sys
from collections.abc import Callable

from . import daemon, network, programs, state
from .errors import LabError
from .names import DEFAULT_PREFIX, MAX_HOSTS, Lab, LabHost, lab_of
from .processes import enter, host_environment, in_host, recorded_pid, send, wait_until

USAGE = """\
usage: lab [--name PREFIX] VERB

  up N [--engines-only]   make hosts h1..hN, or start what is missing of them; waits until they are ready.
                          Links that were cut are healed; a larger lab keeps its hosts. Engine labels of hN:
                          host=hN, zone=a or b in turn; generic resources: gpu=gN-1, gpu=gN-2, slots=4
     [--engine VERSION[,VERSION...]]   the engines of the hosts that are new, in turn: own (the machine's), 26, 28,
                          or a directory with dockerd and containerd. Newer releases' Debian packages are unpacked
                          below .lab/packages in the checkout, once; remove that to have the latest
     [--containerd-store[=HOST,...]]   new hosts with engine 24 or later use containerd's image store, the default
                          from 29 on
     [--stock[=HOST,...]]   new hosts have Docker's default settings (no live-restore, labels or generic resources)
                          and Debian 13's settings of the kernel's network
     [--etcd VERSION[,VERSION...]]     likewise their etcd: own, 3.5 or a directory
     [--disks]            new hosts have pyswarmd's data directory on a loop device, so that 'off' loses what
                          was not flushed
  down                    stop and remove everything of the lab
  exec HOST -- CMD...     run a command on a host (DOCKER_HOST and PYSWARM_HOST point at its API socket)
  ip HOST                 its address
  socket HOST             its API socket
  engine HOST             its engine's socket
  srv HOST                the directory that it sees as /srv, which outlasts 'off'; hosts share all other paths
  cut HOST                cut it off, as if its cable were pulled
  heal HOST               connect it again
  nat HOST KIND           put it behind a masquerading router, which takes over its address; it gets 192.168.1.2.
                          KIND is filtering (drops unsolicited packets), open (accepts them itself) or random
                          (chooses random ports)
  kill HOST daemon|manager|gateway|engine|etcd [-SIGNAL]   -KILL by default; waits for the end after KILL and TERM
  start HOST daemon|engine                                 and wait until it answers
  upgrade HOST VERSION    stop its engine and containerd, and start those of a version that --engine takes
  off HOST...             cut their power at one moment; 'up' starts them again, with what was on their disks
  status                  what runs where
  netns HOST              its network namespace, found in /run/netns (`sw`: the switch's)
  datadir                 the folder with all data of all hosts

PREFIX (1 to 8 of a-z0-9, default "lab") begins all names the lab makes; several labs can exist side by side.
$PYSWARM_LAB_ROOT holds the labs' folders (default /var/tmp/pyswarm-lab); $PYSWARM_LAB_DAEMON replaces pyswarmd.
"""
STOP_LIMIT_S = 30.0


def main() -> int:
    """Runs a verb. Returns the exit code."""
    try:
        return _run(sys.argv[1:])
    except LabError as exc:
        print(f"lab: {exc}", file=sys.stderr)
        if exc.details:
            print(exc.details, file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        print("lab: interrupted; 'up' continues from here, 'down' removes everything", file=sys.stderr)
        return 130


def _run(argv: list[str]) -> int:
    prefix = DEFAULT_PREFIX
    if argv[:1] == ["--name"]:
        if len(argv) < 2:
            raise LabError("--name needs a value")
        prefix, argv = argv[1], argv[2:]
    elif argv and argv[0].startswith("--name="):
        prefix, argv = argv[0].removeprefix("--name="), argv[1:]
    if not argv:
        print(USAGE, end="", file=sys.stderr)
        return 2
    if argv[0] in ("help", "--help", "-h"):
        print(USAGE, end="")
        return 0
    verb = _VERBS.get(argv[0])
    if verb is None:
        raise LabError(f"no verb {argv[0]!r}; 'lab help' lists them")
    function, needs_root = verb
    lab = lab_of(prefix)
    if needs_root and os.geteuid() != 0:
        raise LabError(f"'{argv[0]}' needs root")
    return function(lab, argv[1:])


def _one_host(lab: Lab, arguments: list[str]) -> LabHost:
    if len(arguments) != 1:
        raise LabError("give one host, such as h1")
    return state.find_host(lab, arguments[0])


def _none(arguments: list[str]) -> None:
    if arguments:
        raise LabError(f"unexpected {arguments[0]!r}")


def _up(lab: Lab, arguments: list[str]) -> int:
    from .up import up

    flags = ("--engines-only", "--disks")
    rest = [argument for argument in arguments if argument not in flags]
    engines_only, disks = (flag in arguments for flag in flags)
    containerd_store, stock = _hosts_option(rest, "--containerd-store"), _hosts_option(rest, "--stock")
    versions = {program: _option(rest, f"--{program.name}") for program in (programs.ENGINE, programs.ETCD)}
    if len(rest) != 1 or not rest[0].isdigit() or not 1 <= int(rest[0]) <= MAX_HOSTS:
        raise LabError(f"give the number of hosts, 1 to {MAX_HOSTS}: up 4")
    folders = {program: programs.chosen(program, text) for program, text in versions.items()}
    with state.locked(lab):
        up(
            lab,
            int(rest[0]),
            engines_only=engines_only,
            folders=folders,
            containerd_store=containerd_store,
            stock=stock,
            disks=disks,
        )
    return 0


def _option(arguments: list[str], name: str) -> str:
    """Removes the option ``name`` and its value from ``arguments``, and returns the value. Returns ``own``, which
    stands for the machine's own program, if the option is absent.
    """
    for index, argument in enumerate(arguments):
        if argument.startswith(f"{name}="):
            return arguments.pop(index).removeprefix(f"{name}=")
        if argument == name:
            if index + 1 == len(arguments):
                raise LabError(f"{name} needs a value")
            del arguments[index]
            return arguments.pop(index)
    return programs.OWN


def _hosts_option(arguments: list[str], name: str) -> set[str]:
    """Removes the option ``name`` from ``arguments``, and returns the names of the hosts that it applies to. An
    option without a value applies to all hosts.
    """
    all_hosts = {f"h{number}" for number in range(1, MAX_HOSTS + 1)}
    for argument in arguments:
        option, has_value, value = argument.partition("=")
        if option == name:
            arguments.remove(argument)
            hosts = set(value.split(",")) if has_value else all_hosts
            if not hosts <= all_hosts:
                raise LabError(f"{argument}: name hosts, as in {name}=h1,h3")
            return hosts
    return set()


def _down(lab: Lab, arguments: list[str]) -> int:
    from .teardown import down

    _none(arguments)
    with state.locked(lab):
        down(lab)
    return 0


def _exec(lab: Lab, arguments: list[str]) -> int:
    if len(arguments) < 3 or arguments[1] != "--":
        raise LabError("exec HOST -- CMD...")
    host = state.find_host(lab, arguments[0])
    if not (network.is_mounted(host.netns) and network.is_mounted(host.uts) and host.mount_namespace.exists()):
        raise LabError(f"{host.name} is not up: run 'lab --name {lab.prefix} up {state.host_count(lab)}'")
    env = host_environment(host)
    env["DOCKER_HOST"] = env["PYSWARM_HOST"] = f"unix://{host.api_socket}"
    argv = [*enter(host), *arguments[2:]]
    try:
        os.execvpe(argv[0], argv, env)  # noqa: S606 - the command is the user's, run as given
    except OSError as exc:
        raise LabError(f"nsenter: {exc.strerror}") from exc


def _show(value: Callable[[LabHost], object]) -> Callable[[Lab, list[str]], int]:
    def verb(lab: Lab, arguments: list[str]) -> int:
        print(value(_one_host(lab, arguments)))
        return 0

    return verb


def _netns(lab: Lab, arguments: list[str]) -> int:
    print((lab.switch_netns if arguments == ["sw"] else _one_host(lab, arguments).netns).name)
    return 0


def _cut(lab: Lab, arguments: list[str]) -> int:
    network.set_link(_one_host(lab, arguments), up=False)
    return 0


def _heal(lab: Lab, arguments: list[str]) -> int:
    network.set_link(_one_host(lab, arguments), up=True)
    return 0


def _nat(lab: Lab, arguments: list[str]) -> int:
    if len(arguments) != 2:
        raise LabError("nat HOST filtering|open|random")
    host = state.find_host(lab, arguments[0])
    with state.locked(lab):
        network.put_behind_router(host, arguments[1])
    return 0


def _kill(lab: Lab, arguments: list[str]) -> int:
    what = arguments[1] if len(arguments) > 1 else ""
    if len(arguments) not in (2, 3) or what not in ("daemon", "engine", *daemon.CHILDREN):
        raise LabError("kill HOST daemon|manager|gateway|engine|etcd [-SIGNAL]")
    host = state.find_host(lab, arguments[0])
    number = _signal(arguments[2]) if len(arguments) == 3 else signal.SIGKILL
    _signal_program(host, what, number)
    return 0


def _signal_program(host: LabHost, what: str, number: signal.Signals) -> None:
    """Signals one of a host's programs. After KILL and TERM, it waits until the program has ended."""
    pid = recorded_pid(host, {"engine": "dockerd", "daemon": "pyswarmd"}.get(what, what))
    if pid is None:
        raise LabError(f"{host.name}: no {what} is running")
    # The daemon's children end with it. A start right after must not find them still holding sockets and ports.
    children = [recorded_pid(host, name) for name in daemon.CHILDREN] if what == "daemon" else []
    send(pid, number)
    if number in (signal.SIGKILL, signal.SIGTERM):
        doomed = [each for each in (pid, *children) if each is not None]
        if not wait_until(lambda: not any(in_host(each, host) for each in doomed), STOP_LIMIT_S):
            left = " ".join(str(each) for each in doomed if in_host(each, host))
            raise LabError(f"{host.name}: {what} has not ended after {STOP_LIMIT_S:g} s; still there: {left}")


def _upgrade(lab: Lab, arguments: list[str]) -> int:
    from .engine import ensure_engine

    if len(arguments) != 2 or "," in arguments[1]:
        raise LabError("upgrade HOST VERSION")
    host = state.find_host(lab, arguments[0])
    (folder,) = programs.chosen(programs.ENGINE, arguments[1])
    for program in ("dockerd", "containerd"):
        if recorded_pid(host, program):
            _signal_program(host, program, signal.SIGTERM)
    programs.assign(host, programs.ENGINE, folder)
    ensure_engine(host)
    return 0


def _off(lab: Lab, arguments: list[str]) -> int:
    from .teardown import power_off

    if not arguments:
        raise LabError("give one or more hosts, such as h1 h2")
    hosts = [state.find_host(lab, name) for name in arguments]
    with state.locked(lab):
        power_off(hosts)
    return 0


def _signal(text: str) -> signal.Signals:
    name = text.removeprefix("-").upper()
    try:
        if name.isdigit():
            return signal.Signals(int(name))
        return signal.Signals["SIG" + name.removeprefix("SIG")]
    except (ValueError, KeyError):
        raise LabError(f"no signal {text!r}") from None


def _start(lab: Lab, arguments: list[str]) -> int:
    from .engine import ensure_engine

    if len(arguments) != 2 or arguments[1] not in ("daemon", "engine"):
        raise LabError("start HOST daemon|engine")
    host = state.find_host(lab, arguments[0])
    if arguments[1] == "engine":
        ensure_engine(host)
    else:
        daemon.ensure_daemon(host)
    return 0


def _status(lab: Lab, arguments: list[str]) -> int:
    _none(arguments)
    hosts = state.known_hosts(lab)
    if not hosts:
        raise LabError(f"there is no lab {lab.prefix!r}")
    rows = [["HOST", "ADDRESS", "LINK", "ENGINE", "DAEMON", "MANAGER", "ETCD"]]
    for host in hosts:
        pids = [
            recorded_pid(host, "dockerd"),
            recorded_pid(host, "pyswarmd"),
            recorded_pid(host, "manager"),
            recorded_pid(host, "etcd"),
        ]
        link = {True: "up", False: "cut", None: "-"}[network.link_is_up(host)]
        rows.append([host.name, host.address, link, *(str(pid) if pid else "-" for pid in pids)])
    widths = [max(len(row[column]) for row in rows) for column in range(len(rows[0]))]
    for row in rows:
        print("   ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip())
    return 0


def _datadir(lab: Lab, arguments: list[str]) -> int:
    _none(arguments)
    print(lab.datadir)
    return 0


# Each verb, and whether it needs root.
_VERBS: dict[str, tuple[Callable[[Lab, list[str]], int], bool]] = {
    "up": (_up, True),
    "down": (_down, True),
    "exec": (_exec, True),
    "ip": (_show(lambda host: host.address), False),
    "socket": (_show(lambda host: host.api_socket), False),
    "engine": (_show(lambda host: host.engine_socket), False),
    "srv": (_show(lambda host: host.srv), False),
    "cut": (_cut, True),
    "heal": (_heal, True),
    "nat": (_nat, True),
    "kill": (_kill, True),
    "start": (_start, True),
    "upgrade": (_upgrade, True),
    "off": (_off, True),
    "status": (_status, True),
    "netns": (_netns, False),
    "datadir": (_datadir, False),
}
