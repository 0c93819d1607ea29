"""Three managers with the settings of ``swarm create`` mail their problems to a real SMTP server."""

import json
import queue
import shlex
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support import smtp_server
from support.created_swarm import CreatedSwarm, installed_hosts
from support.smtp_server import Mail, mail_url
from support.volume_commands import pyswarm

pytestmark = [pytest.mark.e2e, pytest.mark.long]


@contextmanager
def inbox_on(swarm: CreatedSwarm, host: str) -> Iterator[queue.Queue[Mail]]:
    inbox = queue.Queue[Mail]()
    with swarm.lab.popen(host, sys.executable, "-P", smtp_server.__file__, "2525", swarm.lab.ip(host)) as server:
        lines = server.stdout
        assert lines is not None
        reader = threading.Thread(target=lambda: [inbox.put(json.loads(line)) for line in lines], daemon=True)
        try:
            assert lines.readline() == "ready\n"
            reader.start()
            yield inbox
        finally:
            server.kill()


@pytest.mark.timeout(1200)
def test_the_leader_with_the_database_is_lost_and_then_the_quorum(tmp_path: Path) -> None:
    with installed_hosts("notify", tmp_path) as swarm, inbox_on(swarm, "h1") as inbox:
        swarm.create()
        pyswarm(swarm, "notify", "add", "ops", mail_url(2525, "s3cret@example.org", swarm.lab.ip("h1")))
        pyswarm(swarm, "notify", "test")
        assert inbox.get(timeout=10)["subject"] == "[pyswarm] TEST: Notifications to ops work"
        swarm.deploy()
        swarm.write("order")
        swarm.back_up()
        swarm.wait_for_standby()
        swarm.have_lead("h3")

        cut_s = time.monotonic()
        swarm.lab.off("h3")
        mail = inbox.get(timeout=180)
        print(f"from the power cut to the mail: {time.monotonic() - cut_s:.0f} s\n{mail['text']}")
        assert mail["subject"] == "[pyswarm] ERROR: Manager h3 is down"
        (command,) = (line for line in mail["text"].splitlines() if line.startswith("$ "))
        pyswarm(swarm, *shlex.split(command)[2:], "--force")
        assert [each.strip() for each in swarm.orders()] == ["order", "order"]

        swarm.lab.up(3)
        mail = inbox.get(timeout=300)
        print(mail["text"])
        assert "RESOLVED: Manager h3 is down\n" in mail["text"].replace("\r", "")
        assert "Node h3 is back." in mail["text"]

        swarm.lab.off("h2", "h3")
        mail = inbox.get(timeout=180)
        assert mail["subject"] == "[pyswarm] ERROR: Manager h1 cannot reach the other managers"
        assert "force-new-cluster" not in mail["text"]
        logs = list(swarm.lab.datadir.glob("h?/*.log"))
        assert logs
        assert not [log for log in logs if b"s3cret" in log.read_bytes()]
