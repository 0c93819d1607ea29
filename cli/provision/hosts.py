"""Logs in to the hosts of a command over SSH, runs steps on them in parallel, and reports on each host."""

import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor  # noqa: TID251 - the process ends after one command
from contextlib import contextmanager
from dataclasses import replace

from pyswarm.cli.api.remote.ssh_config import direct_addrs
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.provision.facts import PROBE, ServerFacts, parse_facts
from pyswarm.cli.shared.errors import CliError, Detached, with_advice
from pyswarm.common.text import abridged, escaped

_MAX_PARALLEL = 10
_printing = threading.Lock()


def report(host: SshHost, text: str) -> None:
    """Prints a line of a host's progress."""
    with _printing:
        print(escaped(f"{host.name}: {text}"), file=sys.stderr, flush=True)


def examine(host: SshHost) -> ServerFacts:
    """Runs a read-only shell script over the host's open SSH session, and returns what it has found: the host's
    system, addresses, pyswarm installation and swarm.
    """

    def show_waiting(line: str) -> None:
        if line.startswith("waiting "):
            report(host, line)

    facts = parse_facts(host.name, host.run(PROBE, on_line=show_waiting).lines)
    return replace(facts, ssh_addrs=tuple(direct_addrs(host.url)))


class Hosts:
    """The SSH sessions to the hosts that a command works on, with what was found on each host (``facts``) and
    which hosts have failed.

    It collects the failures of all hosts, so that one run names them all. ``close`` ends the sessions.
    """

    def __init__(self, destinations: Iterable[str]) -> None:
        self.all = [SshHost(destination) for destination in destinations]
        self.facts: dict[SshHost, ServerFacts] = {}
        self._failed: dict[str, None] = {}

    def close(self) -> None:
        """Ends the sessions on all hosts."""
        for host in self.all:
            host.close()

    def examine(self) -> None:
        """Logs in to all hosts, reads their system, addresses and pyswarm installation, and stores the results in
        ``facts``, in the hosts' order.

        A host that cannot be reached is reported as failed, and gets no entry.
        """
        reached = []
        # The logins happen one after the other, as ssh and sudo may ask questions.
        for host in self.all:
            report(host, "checking")
            if self.attempt(host, lambda host: host.log_in()):
                reached.append(host)
        found: dict[SshHost, ServerFacts] = {}
        self.in_parallel(reached, lambda host: found.update({host: examine(host)}))
        self.facts = {host: found[host] for host in reached if host in found}

    def examine_again(self, host: SshHost) -> ServerFacts:
        """Reads a host's system, addresses and pyswarm installation again over SSH, stores the result in
        ``facts``, and returns it.
        """
        self.facts[host] = examine(host)
        return self.facts[host]

    def fail(self, host: SshHost, problems: Iterable[str]) -> None:
        """Prints a host's problems as errors, and marks the host as failed if there are any."""
        for problem in problems:
            self._failed[host.name] = None
            report(host, f"error: {problem}")

    def attempt(self, host: SshHost, step: Callable[[SshHost], None]) -> bool:
        """Runs a step on a host, and returns whether it has succeeded. A CliError is reported as the host's
        failure.
        """
        try:
            step(host)
        except CliError as exc:
            if not host.is_closed:
                self.fail(host, [str(exc)])
            return False
        return True

    def in_parallel(self, hosts: Sequence[SshHost], step: Callable[[SshHost], None]) -> None:
        """Runs a step on these hosts in parallel, and waits for all of them. A CliError is reported as that host's
        failure.
        """
        pool = ThreadPoolExecutor(_MAX_PARALLEL)
        try:
            list(pool.map(lambda host: self.attempt(host, step), hosts))
        finally:
            # After Ctrl-C, the threads end when their sessions are closed.
            pool.shutdown(wait=False, cancel_futures=True)

    def stop_if_failed(self, outcome: str) -> None:
        """Raises CliError if any host has failed. The message is ``outcome``, such as "nothing was changed",
        followed by the names of these hosts.
        """
        if self._failed:
            raise CliError(f"{outcome}, because of {abridged(list(self._failed))}")


@contextmanager
def resumable() -> Iterator[None]:
    """Wraps the part of a command that changes hosts. After an error or Ctrl-C, it advises running the same
    command again.
    """
    advice = "Run the same command again to continue"
    try:
        yield
    except CliError as exc:
        raise CliError(with_advice(exc, advice)) from exc
    except KeyboardInterrupt:
        print(f"\nInterrupted: installations that have begun will finish. {advice}", file=sys.stderr)
        raise Detached from None
