"""The process that ``pyswarm doctor`` starts to check this host. It is a separate process so that the CLI need not
import the daemon's modules.
"""

import argparse
import asyncio
import sys

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.log import configure_logging
from pyswarm.common.text import escaped
from pyswarm.daemon.doctor.diagnosis import diagnose
from pyswarm.daemon.doctor.facts import DoctorFacts
from pyswarm.daemon.doctor.gather import facts_of_host
from pyswarm.daemon.doctor.subnets import common_range_notes
from pyswarm.daemon.membership.preflight import check_root

_WIREGUARD = {
    "kernel": "the kernel's",
    "wireguard-go": "wireguard-go, a slow fallback, as the kernel has none",
    "": "missing; use a kernel that has it, or run 'apt-get install wireguard-go'",
}


def main() -> int:
    """Checks this host, and prints a summary and one line for each problem. Returns the exit code: 1 if something
    is broken or the check cannot run, otherwise 0.
    """
    parser = argparse.ArgumentParser(
        prog="python -m pyswarm.daemon.doctor", description="Run by 'pyswarm doctor'."
    )
    parser.add_argument("--run-dir", required=True)
    parser.add_argument("--config", default="")
    parser.add_argument("managers", nargs="*")
    given = parser.parse_args()
    configure_logging("doctor", "error")
    try:
        check_root()
        facts = asyncio.run(facts_of_host(given.run_dir, given.config, given.managers))
    except PyswarmError as exc:
        print(f"Error: {exc}", file=sys.stderr)
        return 1
    for line in _summary(facts):
        print(escaped(line))
    for note in common_range_notes(facts):
        print(escaped(f"note: {note}"))
    problems = diagnose(facts)
    for problem in problems:
        print(escaped(str(problem)))
    if not problems:
        print("nothing is wrong")
    return int(any(problem.broken for problem in problems))


def _summary(facts: DoctorFacts) -> list[str]:
    """Returns the report's opening lines: the host's name and role, the version and settings of a usable engine,
    and the available WireGuard and DRBD. On a host that uses the UDP forwarder, a line about the forwarder
    replaces the lines about WireGuard and DRBD.
    """
    lines = [f"{facts.hostname}: {facts.role or 'in no swarm'}"]
    if not facts.engine.error:
        settings = (f"{title}: {', '.join(values)}" for title, values in facts.engine.settings.items())
        lines.append(f"engine {facts.engine.version}; {'; '.join(settings)}")
    if facts.uses_forwarder:
        return [
            *lines,
            "overlay networks use the UDP forwarder, which is slow and cannot carry encrypted networks",
        ]
    drbd = f"not usable, as {facts.drbd.error}" if facts.drbd.error else facts.drbd.module_version
    return [
        *lines,
        f"WireGuard for encrypted networks: {_WIREGUARD[facts.wireguard]}",
        f"DRBD for synchronous standbys: {drbd}",
    ]


def run() -> int:
    """Runs ``main`` and returns its exit code. Avoids a traceback when the user interrupts or closes the output
    pipe.
    """
    try:
        code = main()
        sys.stdout.flush()
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        # Without stdout, the interpreter does not complain at its end.
        sys.stdout = None
        return 141
    return code


if __name__ == "__main__":
    sys.exit(run())
