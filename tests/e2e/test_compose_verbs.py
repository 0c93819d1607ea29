"""A script for Docker Compose, with real containers on several hosts."""

import json
from pathlib import Path

import pytest
from support.cluster import Cluster

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.usefixtures("without_default_backups")]

COMPOSE = """
x-service: &service {image: "busybox:latest", pull_policy: never, restart: always}
services:
  db:
    <<: *service
    command:
      - sh
      - -c
      - |
        trap 'echo hup >> /data/log' HUP
        trap 'sleep 2; echo term >> /data/log; exit 0' TERM
        echo up >> /data/log
        while :; do sleep 0.2; done
    stop_grace_period: 1s
    volumes: [data:/data, /anonymous]
    deploy: {placement: {constraints: [node.hostname==h2]}}
  web:
    <<: *service
    init: true
    command: sleep 9999
    environment: {VERSION: "%s"}
    depends_on: [db]
    healthcheck: {test: [CMD, test, -e, /migrated], interval: 1s, start_period: 10m}
  tests: {<<: *service, restart: "no", profiles: [tests], command: sh -c 'sleep 1; exit 7'}
volumes: {data: }
"""


def test_a_script_for_compose(cluster: Cluster, tmp_path: Path) -> None:
    def compose(*argv: str, code: int = 0) -> str:
        command = ("pyswarm", "compose", "-p", "daily", "-f", str(tmp_path / "compose.yaml"), *argv)
        done = cluster.lab.sh(cluster.ask, *command, check=False)
        assert done.returncode == code, done.stderr
        return done.stdout

    def volumes() -> list[str]:
        return [each["Name"] for each in cluster.get("/pyswarm/volumes")["Volumes"] if "daily_" in each["Name"]]

    try:
        for version in ("1", "2"):
            (tmp_path / "compose.yaml").write_text(COMPOSE % version)
            compose("up", "-d")
            assert compose("exec", "-T", "web", "sh", "-c", "touch /migrated; echo $VERSION") == f"{version}\n"
        assert "sleep 9999" in compose("top", "web")
        assert json.loads(compose("stats", "--no-stream", "--format", "json", "db"))["Name"] == "daily_db.1"
        assert json.loads(compose("images", "--format", "json", "db"))[0]["Size"] > 0

        compose("kill", "-s", "HUP", "db")
        compose("stop", "-t", "30")
        compose("cp", "db:/data/log", str(tmp_path))
        assert (tmp_path / "log").read_text().split() == ["up", "hup", "term"]
        compose("start")
        (tmp_path / "link").symlink_to("log")
        compose("cp", "-L", str(tmp_path / "link"), "web:/etc")
        assert compose("exec", "-T", "web", "cat", "/etc/link").split() == ["up", "hup", "term"]

        compose("up", "-d", "tests")
        assert "exited with status code 7" in compose("wait", "tests", code=7)
        events = compose("events", "--json", "--since", "10m", "--until", "0s", "tests").splitlines()
        assert [json.loads(line)["action"] for line in events] == ["create", "start", "die"]

        compose("kill", "db")
        assert compose("ps", "-a", "--format", "{{.State}} {{.ExitCode}}", "db") == "exited 137\n"
        assert len(volumes()) == 2
        compose("rm", "-fv", "db")
        assert volumes() == ["daily_data"]
    finally:
        compose("down", "-v")
