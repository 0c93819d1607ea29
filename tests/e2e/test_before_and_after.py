"""A project observes the same under Docker Compose, in the swarm and after moving out, or the plan says so."""

import json
from pathlib import Path
from typing import Any

import pytest
from support.before_after.probe import Question
from support.before_after.round_trip import round_trip
from support.cluster import Cluster
from support.compose_server import ComposeServer, files_of

pytestmark = pytest.mark.e2e

PROXIES = {"httpProxy": "http://proxy.invalid:3128", "noProxy": "localhost,db"}


def project(first_port: int) -> dict[str, Any]:
    """Returns a project with each kind of name, port and mount. Both generations of Docker Compose accept it."""
    idle = {"image": "busybox", "init": True, "command": "sleep 9999"}
    db = {
        "build": "./image",
        "init": True,
        "command": "sleep 9999",
        "hostname": "primary",
        "environment": {"PASSWORD": "${PASSWORD}"},
        "networks": {"back": {"aliases": ["store"]}},
        "volumes": ["data:/named", "/anonymous", "./data:/directory", "./certs:/certs:ro"],
        "secrets": ["token"],
    }
    web = {
        **idle,
        "links": ["db:database"],
        "networks": ["back", "front"],
        "ports": [f"{first_port}:80", f"{first_port}:80/udp"],
        "volumes": ["./site:/site:ro"],
        "extra_hosts": ["printer:192.0.2.7"],
    }
    services = {
        "db": db,
        "web": web,
        "worker": {
            **idle,
            "networks": ["back"],
            "deploy": {"replicas": 2},
            "extra_hosts": ["server:host-gateway"],
        },
        "admin": {
            **idle,
            "container_name": f"admin-{first_port}",
            "networks": ["front"],
            "ports": [f"127.0.0.1:{first_port + 1}:80"],
        },
        "agent": {**idle, "network_mode": "host"},
    }
    return {
        "services": services,
        "networks": {"back": {}, "front": {}},
        "volumes": {"data": {}},
        "secrets": {"token": {"file": "./token"}},
    }


@pytest.mark.parametrize("release", [5, pytest.param(1, marks=pytest.mark.long)])
def test_the_plan_lists_every_difference(cluster: Cluster, tmp_path: Path, release: int) -> None:
    name, port = f"probed{release}", 18480 + 5 * release
    with ComposeServer(cluster, name, tmp_path / name, uses_compose_1=release == 1) as server:
        server.write({**files_of(project(port)), "certs/site.pem": "a certificate\n", "token": "a token\n"})
        (tmp_path / "config.json").write_text(json.dumps({"proxies": {"default": PROXIES}}))
        server.variables.append(f"DOCKER_CONFIG={tmp_path}")
        server.docker_up()
        # Docker Compose 1 adds a variable to a container that takes over anonymous volumes.
        # On engine 26, it can recreate a container only with an older API, with which it would set no links.
        server.variables.append("COMPOSE_API_VERSION=1.41")
        server.docker_up("--force-recreate", "db")
        server.variables.pop()

        trip = round_trip(server, "--keep-live", "./certs")

    print(trip.plan, *trip.moved_in, *trip.moved_out, sep="\n")
    assert trip.unlisted == []
    # The probe would find no difference either if it observed nothing.
    separator = "_" if release == 1 else "-"
    for question, answer in {
        Question("name", "web", separator.join((name, "db", "1")), "web.1"): "db.1",
        Question("name", "web", separator.join((name, "worker", "2")), "web.1"): "worker.2",
        Question("name", "web", f"db{separator}1", "web.1"): "db.1",
        Question("name", "db", "worker", "db.1"): "worker.1, worker.2",
        Question("name", "admin", "db", "admin.1"): "unknown",
        Question("port", "web", f"{port}/udp", "h3 at h2"): "web",
        Question("port", "web", f"{port}/udp", "h2 at its IPv6 loopback"): "web",
        Question("port", "admin", f"{port + 1}/tcp", "h2 at its loopback"): "admin",
        Question("port", "admin", f"{port + 1}/tcp", "h3 at h2"): "no answer",
        Question("name", "worker", "server", "worker.2"): "the host h2",
        Question("variable", "worker", "http_proxy", "worker.1"): PROXIES["httpProxy"],
        Question("change", "db", "/certs", "db.1"): "seen",
    }.items():
        assert trip.before[question] == answer
        assert question not in [difference.question for difference in trip.moved_in]
    frozen = {difference.question.subject for difference in trip.moved_in if difference.question.kind == "change"}
    assert frozen == {"/site", "/run/secrets/token"}
