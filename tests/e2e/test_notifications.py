"""Three managers with the settings of ``swarm create`` mail their problems to a real SMTP server, and keep
their records at a real BIND."""

import os
import shlex
import time
from pathlib import Path
from queue import Queue

import pytest
from support.bind import SECRET, ZONE
from support.created_swarm import CreatedSwarm, installed_hosts
from support.lab_inbox import inbox_on
from support.smtp_server import Mail, mail_url
from support.volume_commands import pyswarm
from support.zones import wait_named, zone_at_bind

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SHOP = f"shop.{ZONE}"
_RELEASE = """
services:
  db: {{environment: {{RELEASE: "{number}"}}}}
  site:
    image: busybox:latest
    command: [httpd, -f]
    init: true
    environment: {{RELEASE: "{number}"}}
    labels: {{pyswarm.domain: {name}}}
"""


def deploy_release(swarm: CreatedSwarm, number: int) -> None:
    """Replaces the tasks of the database, and of a site with a domain."""
    project, release = swarm.directory / "compose.yaml", swarm.directory / "release.yaml"
    release.write_text(_RELEASE.format(number=number, name=SHOP))
    pyswarm(swarm, "compose", "--file", str(project), "--file", str(release), "up")


def report(event: str, cut_s: float) -> None:
    print(
        f"from the power cut to {event}: {time.monotonic() - cut_s:.0f} s, at a load of {os.getloadavg()[0]:.1f}"
    )


def next_mail_beside_unsent_data(inbox: Queue[Mail], timeout_s: float) -> Mail:
    """Skips the mail about the data that h3 has set aside. That data is announced together with the return of h3,
    or a few seconds before or after it.
    """
    mail = inbox.get(timeout=timeout_s)
    if "writes that are only on h3" in mail["subject"] and "RESOLVED" not in mail["text"]:
        return inbox.get(timeout=timeout_s)
    return mail


@pytest.mark.timeout(1500)
def test_the_leader_with_the_database_is_lost_and_then_the_quorum(tmp_path: Path) -> None:
    with installed_hosts("notify", tmp_path) as swarm, inbox_on(swarm, "h1") as inbox:
        swarm.create()
        pyswarm(swarm, "notify", "add", "ops", mail_url(2525, "s3cret@example.org", swarm.lab.ip("h1")))
        pyswarm(swarm, "notify", "test")
        assert inbox.get(timeout=10)["subject"] == "[pyswarm] TEST: Notifications to ops work"
        with zone_at_bind(swarm, tmp_path) as dns:
            foreign = dns.records()
            swarm.deploy()
            swarm.write("order")
            swarm.back_up()
            for number in range(2):
                deploy_release(swarm, number)
            swarm.wait_for_standby()
            wait_named(swarm, dns, SHOP, swarm.hosts, 90)
            swarm.have_lead("h3")
            assert not list(inbox.queue)

            cut_s = time.monotonic()
            swarm.lab.off("h3")
            wait_named(swarm, dns, SHOP, ["h1", "h2"], 90)
            report("BIND without the address", cut_s)
            mail = inbox.get(timeout=180)
            report("the mail", cut_s)
            print(mail["text"])
            assert mail["subject"] == "[pyswarm] ERROR: Manager h3 is down"
            (command,) = (line for line in mail["text"].splitlines() if line.startswith("$ "))
            pyswarm(swarm, *shlex.split(command)[2:], "--force")
            assert [each.strip() for each in swarm.orders()] == ["order", "order"]

            swarm.lab.up(3)
            mail = next_mail_beside_unsent_data(inbox, 300)
            print(mail["text"])
            assert "RESOLVED: Manager h3 is down\n" in mail["text"].replace("\r", "")
            assert "Node h3 is back." in mail["text"]
            wait_named(swarm, dns, SHOP, swarm.hosts, 120)
            assert dns.records() == foreign | {f"{SHOP}. 60 A {swarm.lab.ip(host)}" for host in swarm.hosts}

        swarm.lab.off("h2", "h3")
        mail = next_mail_beside_unsent_data(inbox, 180)
        assert mail["subject"] == "[pyswarm] ERROR: Manager h1 cannot reach the other managers"
        assert "force-new-cluster" not in mail["text"]
        logs = list(swarm.lab.datadir.glob("h?/*.log"))
        assert logs
        assert not [log for log in logs for secret in ("s3cret", SECRET) if secret.encode() in log.read_bytes()]
