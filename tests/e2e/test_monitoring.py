"""The stack of ``deploy/monitoring`` with a real Prometheus and Alertmanager. Grafana does not run."""

import json
import shutil
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlencode

import pytest
import yaml
from support.cluster import Cluster
from support.env import wait_until
from support.https import HttpsClient, create_service, swarm_root
from support.monitoring import MONITORING, import_images, panel_queries
from support.steps import step

pytestmark = [pytest.mark.e2e, pytest.mark.long]

#: Serves a metric of its own, and one that only the leader may report.
EXPORTER = (
    "busybox:latest",
    "sh",
    "-c",
    r"printf 'orders 7\npyswarm_node_up 0\n' >/www/stats; trap exit TERM; httpd -f -p 8000 -h /www & wait",
)
IDLE = ("busybox:latest", "sh", "-c", "trap exit TERM; sleep 9999 & wait")
(DATASOURCE,) = yaml.safe_load((MONITORING / "grafana/datasource.yml").read_text())["datasources"]


@pytest.fixture(scope="module")
def monitored(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """A manager and a worker with a metrics token, and the stack, deployed as the manual says."""
    scratch = tmp_path_factory.mktemp("monitoring")
    project = shutil.copytree(MONITORING, scratch / "project", ignore=shutil.ignore_patterns("*.txt", ".env"))
    token = project / "metrics_token.txt"
    token.touch(mode=0o600)
    token.write_text("the-token\n")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYSWARM_LAB_DAEMON", f"pyswarmd --config /dev/null --metrics-token-file {token}")
        with Cluster.on_a_new_lab("mon", hosts=2, managers=1, default_backups=False) as cluster:
            variables = {"MONITORING_HOST": "h1", **import_images(cluster.lab, "h1", scratch)}
            settings = [f"{name}={value}" for name, value in variables.items()]
            cluster.lab.sh("h1", "env", f"--chdir={project}", *settings, "pyswarm", "compose", "up")
            yield cluster


def inside(cluster: Cluster, service: str, *argv: str) -> str:
    """What a command prints in a container of the stack, errors included."""
    (task,) = cluster.running(f"monitoring_{service}")
    done = cluster.inside("h1", task.container, "timeout", "20", *argv)
    return done.stdout + done.stderr


def query(cluster: Cluster, expression: str) -> list[dict[str, Any]]:
    """Asks Prometheus as Grafana would: from its container, at its data source's address."""
    url = f"{DATASOURCE['url']}/api/v1/query?{urlencode({'query': expression})}"
    answer = inside(cluster, "grafana", "wget", "-qO-", url)
    assert answer.startswith("{"), f"{expression}: {answer}"
    return list(json.loads(answer)["data"]["result"])


def wait_for_values(cluster: Cluster, expression: str, label: str, expected: dict[str, str]) -> None:
    def values() -> dict[str, str]:
        return {each["metric"][label]: each["value"][1] for each in query(cluster, expression)}

    wait_until(lambda: values() == expected, 120, f"{expression} is {expected}", interval_s=2.0)


def alerts(cluster: Cluster) -> dict[str, str]:
    """The summary and the remedy of each alert that Alertmanager has."""
    found = json.loads(cluster.lab.sh("h1", "curl", "-sf", "http://127.0.0.1:9093/api/v2/alerts").stdout)
    return {each["labels"]["alertname"]: "{summary} {remedy}".format(**each["annotations"]) for each in found}


def wait_for_alert(cluster: Cluster, name: str) -> str:
    return wait_until(lambda: alerts(cluster).get(name, ""), 180, f"Alertmanager has {name}", interval_s=2.0)


def test_prometheus_can_only_list_and_no_port_is_open_to_the_network(monitored: Cluster) -> None:
    def ask(service: str, path: str, *options: str) -> str:
        return inside(monitored, service, "wget", "-qO-", *options, f"http://socket-proxy:2375{path}")

    assert len(json.loads(ask("prometheus", "/v1.41/nodes"))) == 2
    for path in ("/swarm", "/v1.41/configs", "/containers/json", "/services/monitoring_grafana/logs?stdout=1"):
        assert "403 Forbidden" in ask("prometheus", path), path
    for path in ("/services", "/services/create"):
        assert "403 Forbidden" in ask("prometheus", path, "--post-data={}"), path
    assert "bad address" in ask("grafana", "/nodes")

    def answers(host: str, address: str, port: int) -> bool:
        url = f"http://{address}:{port}/-/healthy"
        return monitored.lab.sh(host, "curl", "-sf", "-m", "5", url, check=False).returncode == 0

    for port in (9090, 9093):
        assert answers("h1", "127.0.0.1", port)
        assert not answers("h2", monitored.lab.ip("h1"), port)


def test_nodes_and_tasks_are_found_and_faults_reach_alertmanager(monitored: Cluster) -> None:
    lab = monitored.lab
    with step("Prometheus finds the nodes, and the tasks of a new service"):
        labels = ("--label=prometheus.io/port=8000", "--label=prometheus.io/path=/stats")
        create_service(monitored, "app", "--mode=global", "--network=metrics", *labels, server=EXPORTER)
        mounts = ("--mount=source=plain,target=/plain", "--mount=source=sized,target=/sized,volume-opt=size=256M")
        create_service(monitored, "db", "--constraint=node.hostname==h1", *mounts, server=IDLE)
        wait_for_values(monitored, 'up{job="pyswarm"}', "instance", {"h1": "1", "h2": "1"})
        wait_for_values(monitored, 'orders{service="app"}', "node", {"h1": "7", "h2": "7"})
        wait_for_values(monitored, "pyswarm_node_up", "node", {"h1": "1", "h2": "1"})
        wait_for_alert(monitored, "Watchdog")
        assert list(alerts(monitored)) == ["Watchdog"]

    with step("a service crashes, a backup fails, and a node is lost"):
        options = ("--domain=crash.test", "--constraint=node.hostname==h1")
        create_service(monitored, "crash", *options, server=("busybox:latest", "false"))
        monitored.wait_running("db", 1)
        lab.sh("h1", "pyswarm", "volume", "backup", "plain")
        (db,) = monitored.running("db")
        lab.docker("h1", "exec", "-d", db.container, "sh", "-c", "while sleep 0.1; do date > /plain/now; done")
        assert lab.sh("h1", "pyswarm", "volume", "backup", "--max-pause=1ms", "plain", check=False).returncode == 1
        assert HttpsClient(lab, "crash.test", swarm_root(monitored)).get("h1").status == 503
        lab.off("h2")

    with step("each fires its alert"):
        assert "backup of plain on h1 has failed" in wait_for_alert(monitored, "PyswarmBackupFailed")
        assert "$ pyswarm volume backup h1/plain" in lab.sh("h1", "pyswarm", "status", check=False).stdout
        assert "`pyswarm service why crash`" in wait_for_alert(monitored, "PyswarmServiceCrashLooping")
        assert "The node h2 is down." in wait_for_alert(monitored, "PyswarmNodeDown")

    with step("every panel of the dashboards has data"):
        assert not [title for title, expression in panel_queries() if not query(monitored, expression)]
