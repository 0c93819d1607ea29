"""The swarm is restored three times: from a file on its own hosts, from S3 on new ones, and from a disk."""

import re
import shutil
from pathlib import Path

import pytest
from lab.names import lab_of
from support import conda_forge
from support.created_swarm import CreatedSwarm
from support.env import wait_until
from support.runbook import Runbook
from support.s3_server import ACCESS_KEY, SECRET_KEY, S3Server, serving_on_switch
from support.volume_commands import pyswarm, refused

from pyswarm.common.backups.swarm_file import ENCRYPTED_MAGIC
from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1200)]


def test_each_kind_of_copy_brings_the_swarm_back(swarm: CreatedSwarm, page: Runbook) -> None:
    conda_forge.program("rclone")  # it cannot be installed from the lab's network, where the server starts
    swarm.deploy()
    restore_from_s3(swarm, page)
    restore_from_a_file(swarm, page)
    restore_from_a_disk(swarm, page)


def join_the_others(page: Runbook) -> None:
    page.values["TOKEN"] = page.run("pyswarm swarm join-token").strip()
    page.run("pyswarm swarm join ")


def restore_from_s3(swarm: CreatedSwarm, page: Runbook) -> None:
    lab, directory = swarm.lab, swarm.directory
    with entered(f"/run/netns/{lab.netns('sw')}"):
        s3 = S3Server(directory / "s3", lab_of(lab.prefix).switch_address)
    page.values["s3://s3.example.org/backups"] = s3.url
    with serving_on_switch(lab, s3):
        (directory / "s3.key").write_text(f"{ACCESS_KEY}:{SECRET_KEY}\n")
        pyswarm(swarm, "secret", "create", "s3key", str(directory / "s3.key"))
        pyswarm(swarm, "backup", "store", "add", "offsite", s3.url, "--secret", "s3key")
        (directory / "recovery.key").write_text(pyswarm(swarm, "backup", "key", "-q"))
        swarm.write("backed up")
        swarm.back_up()
        status = ("backup", "store", "ls", "--format", "{{.Status}}")
        wait_until(lambda: pyswarm(swarm, *status) == "up to date", 120, "the store has everything", 1.0)
    lab.down()
    lab.up(3)
    with serving_on_switch(lab, s3):
        page.run("pyswarm swarm restore s3:")
        join_the_others(page)
        assert not swarm.containers("h3"), "the services wait for their data"
        printed = page.run("pyswarm backup recover")
        # The new h1 continues as the old node, unless that node happened to store a standby or a backup.
        assert re.search(r"will be removed from the swarm: (h1 \S+, )?h2 \S+, h3 ", printed)
        assert len(swarm.get("/nodes")) == 3
        assert swarm.orders() == ["backed up"] * 2
        assert "Managers 3/3" in page.wait("pyswarm status")
        pyswarm(swarm, "backup", "store", "rm", "--force", "offsite")


def restore_from_a_file(swarm: CreatedSwarm, page: Runbook) -> None:
    """Restores a daily backup, which is encrypted, on the manager that has written it."""
    daily = Path(pyswarm(swarm, "swarm", "backup", "--daily", str(swarm.directory)).strip())
    assert daily.read_bytes().startswith(ENCRYPTED_MAGIC)
    shutil.copy(daily, swarm.directory / "swarm.backup")
    pyswarm(swarm, "config", "create", "later", "/etc/hostname")
    swarm.write("after the backup")
    page.run("pyswarm swarm leave")
    page.run("pyswarm swarm restore")
    join_the_others(page)
    assert swarm.get("/configs") == []
    assert swarm.orders() == ["after the backup"] * 2


def restore_from_a_disk(swarm: CreatedSwarm, page: Runbook) -> None:
    lab, saved = swarm.lab, swarm.directory / "manager"
    pyswarm(swarm, "service", "create", "-d", "--name", "stateless", "busybox:latest", "top")
    swarm.wait_running("stateless", 1)
    source = lab.datadir / swarm.leader() / "pyswarm/manager"
    lab.off(*swarm.hosts)
    shutil.copytree(source, saved)
    lab.down()
    lab.up(1)
    shutil.copytree(saved, lab.datadir / "h1/pyswarm/manager")
    assert "holds a manager's data, and this host is in no swarm" in refused(swarm, "swarm", "init")
    page.run("pyswarm swarm init")

    def services_here() -> set[str]:
        labels = (container["Config"]["Labels"] for container in swarm.containers("h1").values())
        return {each["com.docker.swarm.service.name"] for each in labels}

    assert wait_until(services_here, 120, "a task starts") == {"stateless"}, "the others wait for their data"
