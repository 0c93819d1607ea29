"""The README's cluster by hand and its way to production work as they are written.

``swarm create`` needs hosts with systemd: its line runs on hosts in memory, in
``tests/unit/cli/provision/test_commands.py``, and ``tests/systemd`` has real ones.
"""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import require_binary, require_root
from support.lab import Lab
from support.laptop import Laptop, ssh_access
from support.pages import ROOT, blocks, section
from support.runbook import commands_of, missing_lines

pytestmark = [pytest.mark.e2e, pytest.mark.main_job]

README = ROOT / "README.md"
TOKEN = "SWMTKN-1-..."


@pytest.fixture(scope="module")
def by_hand() -> Iterator[tuple[Cluster, str]]:
    """The cluster that the first example makes, and what its last command printed."""
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft", "curl")
    with Lab("readme") as lab:
        lab.down()
        lab.up(2)
        values, printed = {"192.0.2.1": lab.ip("h1"), "service create": "service create --no-resolve-image"}, ""
        for command in commands_of(section(README, "## A cluster by hand")):
            line = command.line
            for example, value in values.items():
                line = line.replace(example, value)
            (host,) = command.hosts or ["h1"]
            printed = lab.sh(host, "bash", "-o", "pipefail", "-c", line, timeout_s=120).stdout
            if token := re.search(r"SWMTKN-1-\S+", printed):
                values[TOKEN], printed = token[0], printed.replace(token[0], TOKEN)
            assert not missing_lines(command.output, printed), printed
        yield Cluster(lab, hosts=2, managers=1), printed


def test_a_cluster_is_formed_by_hand_and_scraped(by_hand: tuple[Cluster, str]) -> None:
    cluster, scraped = by_hand
    assert sorted(task.node for task in cluster.running("web")) == ["h1", "h1", "h2", "h2"]
    assert f"\n{scraped}```" in README.read_text()


def test_the_compose_file_is_deployed_from_a_laptop(by_hand: tuple[Cluster, str], tmp_path: Path) -> None:
    require_binary("haproxy")
    lab, text = by_hand[0].lab, section(README, "## To production")
    laptop = Laptop(lab, tmp_path / "laptop")
    (compose_file,), (session,) = blocks(text, "yaml"), blocks(text, "console")
    project = laptop.home / "hello"
    project.mkdir()
    (project / "compose.yaml").write_text(compose_file)
    with ssh_access(laptop, "h1", tmp_path / "sshd"):
        laptop.env["PYSWARM_HOST"] = f"ssh://root@manager{lab.socket('h1')}"
        for command in commands_of(f"```\n{session}```\n"):
            line = command.line.replace("192.0.2.1", lab.ip("h2"))
            printed = laptop.run("env", f"--chdir={project}", "bash", "-c", f"{line} 2>&1", timeout_s=180).stdout
            assert not missing_lines(command.output, printed), printed
