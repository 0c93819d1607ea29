"""A real Docker Swarm of three hosts arrives by the commands of ``docs/start/migrate.md``."""

import base64
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.docker_swarm import DockerSwarm
from support.env import require_binary, require_root, wait_until
from support.lab import Lab
from support.pages import ROOT, blocks
from support.runbook import Runbook
from support.volume_commands import IDLE, inside

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(900)]

PAGE = ROOT / "docs/start/migrate.md"
BINARY = bytes(range(256)) + b"\n\n"
#: Without IPVS, Docker Swarm has no virtual IPs.
STACK = f"""
version: "3.8"
x-idle: &idle {{image: busybox, command: [sh, -c, '{IDLE}'], deploy: {{endpoint_mode: dnsrr}}}}
services:
  db: {{<<: *idle, volumes: ["data:/data"], secrets: [key, own], configs: [settings], networks: [shared]}}
  files: {{<<: *idle, volumes: ["uploads:/data"]}}
  web:
    <<: *idle
    networks: [shared]
    deploy: {{endpoint_mode: dnsrr, placement: {{constraints: [node.labels.zone == far east]}}}}
volumes: {{data: {{}}, uploads: {{}}}}
secrets: {{key: {{external: true}}, own: {{file: own.txt}}}}
configs: {{settings: {{external: true}}}}
networks: {{shared: {{external: true}}}}
"""


@pytest.fixture
def lab() -> Iterator[Lab]:
    require_root()
    require_binary("docker", "dockerd", "etcd", "nft")
    with Lab("dsw") as made:
        made.down()
        made.up(3, engines_only=True)
        yield made


def run_in_docker_swarm(lab: Lab, directory: Path) -> None:
    """All services run on h3, where a scheduler that ignores their data would not put them again."""
    old = DockerSwarm(lab, 3, 1)
    old.form()
    for name, content in (("stack.yml", STACK.encode()), ("own.txt", b"own"), ("binary", BINARY)):
        (directory / name).write_bytes(content)
    (directory / "template").write_text("{{.Service.Name}}")
    for command in (
        ("secret", "create", "--label", "price=$5", "key", f"{directory}/binary"),
        ("secret", "create", "unused", f"{directory}/own.txt"),
        ("config", "create", "--template-driver", "golang", "settings", f"{directory}/template"),
        ("network", "create", "-d", "overlay", "--attachable", "shared"),
        ("network", "create", "-d", "overlay", "--opt", "encrypted", "private"),
        ("node", "update", "--label-add", "zone=far east", "h3"),
        *(("node", "update", "--availability", "drain", host) for host in ("h1", "h2")),
        ("stack", "deploy", "--resolve-image", "never", "-c", f"{directory}/stack.yml", "app"),
    ):
        lab.docker("h1", *command)
    wait_until(lambda: len(lab.docker("h3", "ps", "-q").stdout.split()) == 3, 120, "the stack runs", 1.0)
    for service in ("app_db", "app_files"):
        container = lab.docker("h3", "ps", "-qf", f"name={service}").stdout.strip()
        lab.docker("h3", "exec", container, "sh", "-c", f"echo {service} >/data/orders")
    lab.docker("h1", "node", "update", "--availability", "active", "h2")


def test_secrets_configs_networks_labels_and_data_arrive(lab: Lab, tmp_path: Path) -> None:
    run_in_docker_swarm(lab, tmp_path)
    page = Runbook("../start/migrate.md", lab, tmp_path)
    page.values |= {"ssh root@h1 ": "", "stack deploy": "stack deploy --resolve-image never"}
    page.uses_engines = True
    (script,) = blocks(PAGE.read_text(), "sh")
    (tmp_path / "save.sh").write_text(script.replace("service create", "service create --no-resolve-image"))

    for start in (
        "pyswarm stack config",
        "sh save.sh",
        "docker service rm",
        "while",
        "docker swarm",
        "docker net",
    ):
        page.run(start)
    assert "app_db.1 h3" in (tmp_path / "saved/tasks.txt").read_text()
    page.leave_out("pyswarm swarm create", "a lab's hosts have no systemd")
    lab.up(3)
    swarm = Cluster(lab, 3, 3)
    swarm.create()
    page.run("ssh")
    page.run("pyswarm stack deploy")

    assert [inside(swarm, name, "cat /data/orders") for name in ("app_db", "app_files")] == ["app_db", "app_files"]
    assert base64.b64decode(inside(swarm, "app_db", "base64 /run/secrets/key")) == BINARY
    assert inside(swarm, "app_db", "cat /run/secrets/own /settings") == "ownapp_db"
    secrets = {each["Spec"]["Name"]: each["Spec"]["Labels"] for each in swarm.get("/secrets")}
    assert (secrets["key"], secrets["unused"]) == ({"price": "$5"}, {})
    assert [task.node for task in swarm.wait_running("app_web", 1)] == ["h3"]
    assert swarm.get("/networks/shared")["Attachable"]
    assert "encrypted" in swarm.get("/networks/private")["Options"]
    inside(swarm, "app_web", "ping -c1 db")
    assert all(each.startswith("pyswarm volume adopt") for each in page.left())
