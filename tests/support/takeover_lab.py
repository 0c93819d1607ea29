"""Takes over a lab's Docker Swarm with the client's own steps. The hosts have neither SSH nor systemd."""

import shlex
from collections.abc import Mapping, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.host import UnixTransport
from pyswarm.cli.provision import health
from pyswarm.cli.provision.checks import why_unhealthy
from pyswarm.cli.provision.plan import ProvisionOptions, swarm_settings
from pyswarm.cli.provision.takeover import taking_over
from pyswarm.cli.provision.takeover.going_back import GoingBack
from pyswarm.cli.provision.takeover.journal import Journal, read_record
from pyswarm.cli.provision.takeover.machine import Engine, Machine
from pyswarm.cli.provision.takeover.record import starts_over, steps_in
from pyswarm.cli.shared.errors import CliError
from support.lab import Lab


class LabMachine(Machine):
    """A lab's host, whose engine the lab stops and starts in place of systemd. Its own programs and their
    settings are below ``/srv``.
    """

    def __init__(self, lab: Lab, host: str) -> None:
        engine = Engine(UnixTransport(lab.engine(host)).open)
        super().__init__(host, host, engine, Client(f"unix://{lab.socket(host)}"))
        self._lab = lab
        own = Path(lab.engine(host)).parent
        self.directory, self.backups = f"{own}/move-in", f"{own}/swarm-backups"
        self.engine_url, self.engine_config = f"unix://{lab.engine(host)}", f"{own}/daemon.json"
        self.ufw_directory = "/srv/etc/ufw"

    def run(self, script: str, files: Mapping[str, bytes] | None = None) -> list[str]:
        with TemporaryDirectory() as scratch:
            for name, content in (files or {}).items():
                Path(scratch, name).write_bytes(content)
            text = f"exec 2>&1\nPATH=/srv/bin:$PATH\nsystemctl() {{ :; }}\ncd {shlex.quote(scratch)}\n{script}"
            done = self._lab.sh(self.name, "sh", "-ec", text, check=False)
        if done.returncode:
            raise CliError(done.stdout)
        return [line for line in done.stdout.splitlines() if line]

    def complete_join(self, manager: Client, role: str) -> None:
        node_id = self.swarm.get("/info")["Swarm"]["NodeID"]
        assert not health.wait_while(lambda: why_unhealthy(manager.one("nodes", node_id)), 120)

    def run_doctor(self) -> None:
        """Doctor looks at the paths of a real host."""

    def restore_state(self, data_root: str) -> None:
        self._lab.verb("kill", self.name, "engine", "-TERM", check=False)
        super().restore_state(data_root)

    def start_engine(self) -> None:
        self._lab.start(self.name, "engine")


def take_over(machines: Sequence[Machine], unlock_key: str = "") -> None:
    """Does what ``swarm create --move-in`` does on hosts that have pyswarm."""
    record = read_record(machines)
    if record is None or starts_over(record):
        found = taking_over.check(machines, record, encrypted=True)
        print(*found.plan, sep="\n")
        assert not found.obstacles, found.obstacles
        record = found.record
    journal = Journal(machines, record)
    journal.claim()
    taking_over.TakingOver(journal, swarm_settings(ProvisionOptions(1)), {}, unlock_key).run(steps_in(record))


def undo(machines: Sequence[Machine], unlock_key: str = "", *, force: bool = False) -> list[str]:
    """Does what ``swarm move-in undo`` does, and returns the changes that it would list."""
    record = read_record(machines)
    assert record is not None
    journal = Journal(machines, record)
    going_back = GoingBack(journal, unlock_key, force=force)
    found = going_back.check()
    assert not found.obstacles, found.obstacles
    journal.claim()
    going_back.run()
    return [change.text for change in found.changes]
