"""A Compose project whose addresses and included jobs the earlier release ignores."""

from releases import Release
from support.lab import Lab

FORMAT = 7
_ADDRESS = "172.29.75.9"
_JOBS = "jobs: {tidy: {image: busybox, triggers: {manual: true}}}"
_PROJECT = f"""
name: addressed
include: [jobs.yaml]
services:
  app:
    image: busybox
    pull_policy: never
    command: sleep 9999
    init: true
    restart: always
    networks:
      default:
        ipv4_address: {_ADDRESS}
networks:
  default:
    ipam:
      config:
        - subnet: 172.29.75.0/24
          gateway: 172.29.75.254
          ip_range: 172.29.75.128/25
"""


class OldAddresses:
    """Deploys the project with the client of the earlier release."""

    def __init__(self, lab: Lab, old: Release) -> None:
        self._lab = lab
        self._file = lab.datadir / "addressed.yaml"
        self._file.write_text(_PROJECT)
        self._file.with_name("jobs.yaml").write_text(_JOBS)
        self._compose("up", client=old.program("pyswarm"))
        self._first_tasks = self._tasks()

    def check_unchanged(self, notice: str) -> None:
        """Asserts that this release's ``up`` prints ``notice``, and replaces no task."""
        output = self._compose("up")
        assert notice in output, output
        assert self._tasks() == self._first_tasks, output

    def check_upgraded(self) -> None:
        """Asserts that only ``down`` and ``up`` apply the address. Removes the project."""
        self.check_unchanged("apply the addresses")
        self._compose("down")
        self._compose("up")
        assert f"inet {_ADDRESS}/" in self._compose("exec", "-T", "app", "ip", "-4", "address")
        self._compose("down")

    def _compose(self, *arguments: str, client: str = "pyswarm") -> str:
        done = self._lab.sh("h1", client, "compose", "-f", str(self._file), *arguments)
        return done.stdout + done.stderr

    def _tasks(self) -> str:
        return self._lab.sh("h1", "pyswarm", "service", "ps", "-q", "addressed_app").stdout
