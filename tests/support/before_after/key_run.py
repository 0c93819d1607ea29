"""Runs ``tests/e2e/keys_project`` from ``up`` to ``down``, first with Docker Compose and then with pyswarm, and
records the same facts both times. Both runs have the same host, directory, project name and ports.
"""

import json
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from ipaddress import ip_network
from pathlib import Path
from typing import Any, NamedTuple

from support.before_after import network
from support.before_after.containers import Container, host_netns, running_containers
from support.before_after.probe import Observation, Probe
from support.before_after.servers import OUTSIDE_NAME, name_server
from support.before_after.settings import Facts, settings_of, users_labels
from support.before_after.timeline import Timeline
from support.env import wait_until
from support.parity_host import HOST, ParityHost

SOURCE = Path(__file__).resolve().parents[2] / "e2e" / "keys_project"
PROJECT = "keys"
#: The subnet that the project's file gives one of its networks.
_SUBNET = "172.30.91.0/24"
#: The services whose names and ports are tried from each other's containers, and from the host.
_NETWORKED = ("front", "middle", "back")
_PERMISSIONS = ("device", "privileged", "pid-host", "ipc-host")
_IMAGES = ("keys-built", "keys-built-short", "keys-extra:1")
#: The pairs of a service and the service that it depends on.
_DEPENDENCIES = (
    ("after-job", "job"),
    ("after-healthy", "after-job"),
    ("after-started", "after-healthy"),
    ("restarts-once", "after-healthy"),
)
_PATIENCE_S = 120.0

Compose = Callable[..., subprocess.CompletedProcess[str]]


class Run(NamedTuple):
    """What ``up`` has printed, and the facts by service and name. Facts about the project have the service ""."""

    said: str
    facts: dict[tuple[str, str], str]


class KeyRuns:
    """Makes the two runs on a host. Use ``prepared`` to get an instance."""

    def __init__(self, host: ParityHost) -> None:
        self._host = host
        version = host.docker("version", "--format={{.Server.Version}}").stdout
        self.has_new_engine = int(version.partition(".")[0]) >= 28
        self._options = ["--profile=chosen", "--file=compose.yaml"]
        if self.has_new_engine:
            self._options.append("--file=new-engine.yaml")
        self._services: list[str] = []
        self._probe: Probe | None = None

    @classmethod
    @contextmanager
    def prepared(cls, host: ParityHost) -> Iterator["KeyRuns"]:
        """Gives the host the project's files, and the disk, name server and permissions that the project needs."""
        directory, address = host.lab.srv(HOST) / PROJECT, host.lab.ip(HOST)
        with ExitStack() as stack:
            shutil.copytree(SOURCE, directory)
            stack.callback(shutil.rmtree, directory)
            (directory / "files/public.txt").chmod(0o444)
            (directory / "files/private.txt").chmod(0o600)
            disk = stack.enter_context(_loop_device(directory / "disk"))
            host.write(PROJECT, {".env": f"FROM_DOTENV=dotenv\nHOST_ADDRESS={address}\nDISK={disk}\n"})
            stack.enter_context(name_server(host_netns(host.lab, HOST), address))
            update = (HOST, "pyswarm", "swarm", "update")
            host.lab.sh(*update, *(f"--allow={name}" for name in _PERMISSIONS))
            stack.callback(host.lab.sh, *update, *(f"--disallow={name}" for name in _PERMISSIONS))
            yield cls(host)

    def with_docker_compose(self) -> Run:
        """Runs the project with Docker Compose. This run comes first, as it decides which names are asked for."""
        self._services = self._host.docker_compose(PROJECT, "--profile=*", "config", "--services").stdout.split()
        with self._external_objects(self._host.docker):
            return self._run(self._host.docker_compose, self._host.docker, "up", "--detach")

    def with_pyswarm(self) -> Run:
        """Runs the project with pyswarm."""

        def client(*argv: str, check: bool = True) -> subprocess.CompletedProcess[str]:
            return self._host.lab.sh(HOST, "pyswarm", *argv, check=check)

        def is_subnet_free() -> bool:
            create = ("network", "create", "--driver=overlay", f"--subnet={_SUBNET}", "keys-probe")
            return client(*create, check=False).returncode == 0

        # The host reports only every few seconds that the route of Docker Compose's network is gone.
        wait_until(is_subnet_free, 20, "the swarm knows that the project's subnet is free")
        client("network", "rm", "keys-probe")
        with self._external_objects(client, "--driver=overlay", "--attachable"):
            return self._run(self._host.pyswarm_compose, client, "up", "--verbose")

    @contextmanager
    def _external_objects(self, client: Compose, *network_options: str) -> Iterator[None]:
        client("network", "create", *network_options, "keys-shared")
        self._host.docker("volume", "create", "--label=made=outside", "keys-outside")
        try:
            yield
        finally:
            client("network", "rm", "keys-shared", check=False)
            client("volume", "rm", "--force", "keys-outside", check=False)
            self._host.docker("rmi", "--force", *_IMAGES, check=False)

    def _run(self, compose: Compose, client: Compose, *up: str) -> Run:
        timeline = Timeline(PROJECT)
        facts: dict[str, Facts] = {service: {} for service in ("", *self._services)}
        with timeline.recording(self._host.lab.engine(HOST), time.time()):
            try:
                done = compose(PROJECT, *self._options, *up)
                self._observe_containers(facts)
                self._observe_names_and_ports(facts)
                self._observe_objects(facts, client)
                self._observe_start_order(facts, timeline)
                self._observe_restarts(facts, timeline)
                running = self._containers()
            finally:
                compose(PROJECT, *self._options, "down", "--volumes")
            self._observe_stops(facts, timeline, running)
        for kind, name in (("network", "keys-shared"), ("volume", "keys-outside")):
            remains = client(kind, "inspect", name, check=False).returncode == 0
            facts[""][f"{kind} {name} after down"] = "remains" if remains else "is gone"
        by_name = {(service, name): value for service in facts for name, value in facts[service].items()}
        return Run(done.stdout + done.stderr, by_name)

    def _containers(self, *services: str) -> list[Container]:
        return running_containers(self._host.lab, [HOST], PROJECT, services or self._services)

    def _container(self, service: str) -> Container:
        found: list[Container] = []

        def is_running() -> bool:
            with suppress(AssertionError):  # The container is removed between two requests.
                found.extend(self._containers(service))
            return bool(found)

        wait_until(is_running, _PATIENCE_S, f"{service} runs")
        return found[0]

    def _inspect(self, client: Compose, kind: str, *names: str) -> Any:
        return json.loads(client(kind, "inspect", *names).stdout)

    def _observe_containers(self, facts: dict[str, Facts]) -> None:
        containers = self._containers()
        for service in self._services:
            facts[service]["replicas"] = str(sum(container.service == service for container in containers))
        images = self._inspect(self._host.docker, "image", *{each.inspected["Image"] for each in containers})
        tags = {image["Id"]: [tag for tag in image["RepoTags"] if "-source-" not in tag] for image in images}
        for container in containers:
            found, inspected = facts[container.service], container.inspected
            found |= settings_of(container)
            found["image"] = ", ".join(sorted(tags[inspected["Image"]]))
            found["networks"] = ", ".join(
                sorted(inspected["NetworkSettings"]["Networks"].keys() - {"docker_gwbridge"})
            )
            for mount in inspected["Mounts"]:
                if mount["Type"] == "volume":
                    found[f"volume at {mount['Destination']}"] = mount["Name"]

    def _observe_names_and_ports(self, facts: dict[str, Facts]) -> None:
        probe = self._probe = self._probe or Probe(self._host.lab, [HOST], HOST, PROJECT, _NETWORKED)
        observations: list[Observation] = []

        def is_steady() -> bool:
            """On a loaded machine an answer may come too late, but hardly the same answer twice."""
            observations.append(probe.observe())
            return observations[-2:-1] == observations[-1:]

        wait_until(is_steady, _PATIENCE_S, "names and ports give the same answers twice")
        for question, answer in observations[-1].items():
            if question.kind in ("name", "port"):
                facts[question.service][f"{question.kind} {question.subject} from {question.observer}"] = answer
        for service in ("front", "long"):
            container = self._container(service)
            answers = (network.resolve(container, OUTSIDE_NAME) for _ in range(5))
            facts[service][f"name {OUTSIDE_NAME}"] = ", ".join(next(filter(None, answers), ["unknown"]))

    def _observe_objects(self, facts: dict[str, Facts], client: Compose) -> None:
        (closed,) = self._inspect(client, "network", "keys-closed")
        facts[""]["network internal"] = str(closed["Internal"])
        facts[""]["network attachable"] = str(closed["Attachable"])
        facts[""]["network labels"] = str(users_labels(closed["Labels"]))
        facts[""]["network subnet"] = closed["IPAM"]["Config"][0]["Subnet"]
        (bridge,) = self._inspect(self._host.docker, "network", "keys-closed")
        facts[""]["network gateway"] = bridge["IPAM"]["Config"][0]["Gateway"]
        back, middle = (
            self._container(service).inspected["NetworkSettings"]["Networks"]["keys-closed"]["IPAddress"]
            for service in ("back", "middle")
        )
        facts["back"]["address"] = back
        facts["middle"]["address range"] = str(ip_network(f"{middle}/27", strict=False))
        for volume in self._inspect(self._host.docker, "volume", "keys_plain", "keys-configured", "keys-outside"):
            facts[""][f"volume {volume['Name']} labels"] = str(users_labels(volume["Labels"]))
            facts[""][f"volume {volume['Name']} driver"] = f"{volume['Driver']} {volume['Options'] or {}}"

    def _observe_start_order(self, facts: dict[str, Facts], timeline: Timeline) -> None:
        for service, dependency in _DEPENDENCIES:
            wait_until(lambda service=service: bool(timeline.events(service, "start")), _PATIENCE_S, "the event")
            stages = {"has started": timeline.events(dependency, "start")[0].time_s}
            if dependency == "job":
                stages["has ended"] = timeline.events(dependency, "die")[0].time_s
            elif dependency == "after-job":
                stages["is ready"] = self._container(dependency).path("/tmp/ready").stat().st_mtime
            started_s = timeline.events(service, "start")[0].time_s
            reached = [stage for stage, time_s in stages.items() if time_s < started_s]
            facts[service]["starts"] = f"once {dependency} {reached[-1]}" if reached else f"before {dependency}"

    def _observe_restarts(self, facts: dict[str, Facts], timeline: Timeline) -> None:
        """Ends containers, and counts the starts of their services.

        No wait can show that a restart never comes. So ``restarts-always`` ends last in each round, and the round
        is over when that service runs again. A late restart may be missed in the first round, but not in the
        second.
        """

        def has_restarted() -> bool:
            # The engine lists a container as running for a moment after it has reported its end.
            return len(timeline.events("restarts-always", "start")) > len(
                timeline.events("restarts-always", "die")
            )

        self._container("turns-unhealthy").path("/tmp/ill").touch()
        rounds = (
            dict.fromkeys(("restarts-once", "restarts-on-failure", "restarts-never", "restarts-unset"), "fail"),
            {"restarts-once": "fail", "restarts-on-failure": "succeed"},
        )
        for endings in rounds:
            for service, ending in (*endings.items(), ("restarts-always", "succeed")):
                ends = len(timeline.events(service, "die"))
                self._container(service).path(f"/tmp/{ending}").touch()
                wait_until(lambda s=service, n=ends: len(timeline.events(s, "die")) > n, _PATIENCE_S, "the end")
            wait_until(has_restarted, _PATIENCE_S, "restarts-always runs again")
        self._wait_for_unhealthy(timeline)
        restarted = {event.container_id for event in timeline.events("restarts-always", "start")}
        facts["restarts-always"]["restarts in"] = "the same container" if len(restarted) == 1 else "new containers"
        for service in self._services:
            facts[service]["starts in all"] = str(len(timeline.events(service, "start")))

    def _wait_for_unhealthy(self, timeline: Timeline) -> None:
        """Waits until Docker Compose's container is unhealthy, or the swarm has replaced its container."""

        def has_settled() -> bool:
            with suppress(AssertionError):  # The container is removed between two requests.
                for container in self._containers("turns-unhealthy"):
                    if "com.docker.swarm.task.id" not in container.inspected["Config"]["Labels"]:
                        return bool(container.inspected["State"]["Health"]["Status"] == "unhealthy")
            return all(len(timeline.events(each, "start")) > 1 for each in ("turns-unhealthy", "restarts-unset"))

        wait_until(has_settled, _PATIENCE_S, "the failed health check has had its effect")

    def _observe_stops(self, facts: dict[str, Facts], timeline: Timeline, running: list[Container]) -> None:
        def events(container: Container, action: str) -> list[Any]:
            found = timeline.events(container.service, action)
            return [event for event in found if event.container_id == container.inspected["Id"]]

        wait_until(lambda: all(events(each, "die") for each in running), _PATIENCE_S, "all containers have ended")
        for container in running:
            if container.service in ("after-job", "after-started", "built", "short"):
                first, end = events(container, "kill")[0], events(container, "die")[0]
                facts[container.service]["stop"] = f"signal {first.detail}, exit code {end.detail}"
        slow_signal, slow_end = (
            timeline.events("after-started", "kill")[0],
            timeline.events("after-started", "die")[0],
        )
        facts["after-started"]["is given time to stop"] = str(slow_end.time_s - slow_signal.time_s > 1.5)
        is_ordered = slow_signal.time_s + 1.5 < timeline.events("after-healthy", "kill")[0].time_s
        facts["after-started"]["stops before its dependency"] = str(is_ordered)


@contextmanager
def _loop_device(file: Path) -> Iterator[str]:
    """Yields the path of a new block device, whose rates ``blkio_config`` can limit."""
    file.write_bytes(bytes(2**20))
    device = subprocess.check_output(["losetup", "--find", "--show", str(file)], text=True, timeout=30).strip()
    try:
        yield device
    finally:
        subprocess.run(["losetup", "--detach", device], check=True, timeout=30)
