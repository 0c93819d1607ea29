"""A model of hosts with two swarms, on which the client's real steps of a takeover run, and die at any change.

Like Docker Swarm, the model's scheduler knows nothing of data: it takes the first node that it may.
"""

import json
from collections.abc import Mapping
from copy import deepcopy
from datetime import UTC, datetime, timedelta
from typing import Any, cast

import msgspec

from pyswarm.cli.provision.takeover.going_back import GOSSIP_PORT
from pyswarm.cli.provision.takeover.inventory import HostFacts
from pyswarm.cli.provision.takeover.machine import Machine
from pyswarm.cli.provision.takeover.record import Record, decode_record
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.common.docker.labels import SERVICE_ID_LABEL, TASK_ID_LABEL

HOSTS = ("h1", "h2", "h3")
#: The host of each replica's data, by service and slot.
HOMES = {("db", 1): "h3", ("shards", 1): "h2", ("shards", 2): "h1", ("shards", 3): "h2"}
_BEGIN = datetime(2026, 1, 1, tzinfo=UTC)


class Died(BaseException):
    """The client has been killed."""


def service(name: str, source: str = "", count: int = 1, **container: Any) -> dict[str, Any]:
    """Returns a service as Docker Swarm lists it. Its ID is its name."""
    mounts = [{"Type": "volume", "Source": source, "Target": "/data"}] if source else []
    template = {"ContainerSpec": {"Image": name, "Mounts": mounts, **container}}
    spec = {"Name": name, "Mode": {"Replicated": {"Replicas": count}}, "TaskTemplate": template}
    return {"ID": name, "Version": {"Index": 1}, "Spec": spec}


def node(host: str, availability: str = "active") -> dict[str, Any]:
    """Returns a node as Docker Swarm lists it. Its ID is its hostname."""
    return {
        "ID": host,
        "Version": {"Index": 1},
        "Spec": {"Role": "manager" if host == HOSTS[0] else "worker", "Availability": availability, "Labels": {}},
        "Description": {"Hostname": host},
        "Status": {"State": "ready", "Addr": f"192.0.2.{host[1:]}"},
    }


class Swarm:
    """The state of either swarm."""

    def __init__(self) -> None:
        #: An engine reports no address pool between ``docker swarm init`` and its first restart.
        self.about: dict[str, Any] = {"ID": "swarm", "Spec": {}, "DefaultAddrPool": None}
        self.nodes: dict[str, Any] = {}
        self.services: dict[str, Any] = {}
        self.tasks: list[dict[str, Any]] = []
        #: The hosts that are in the swarm.
        self.hosts: set[str] = set()
        self.manager = HOSTS[0]
        #: In pyswarm, the host that is recorded for each replica.
        self.homes: dict[tuple[str, int], str] | None = None

    def running(self) -> dict[tuple[str, int], str]:
        return {(t["ServiceID"], t["Slot"]): t["NodeID"] for t in self.tasks if t["DesiredState"] == "running"}

    def allowed(self, name: str, slot: int, *availabilities: str) -> list[str]:
        spec = self.services[name]["Spec"]
        rules = (spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ()
        return [
            host
            for host in sorted(self.hosts)
            if self.nodes[host]["Spec"]["Availability"] in availabilities
            and f"node.id!={host}" not in rules
            and slot <= spec["Mode"]["Replicated"]["Replicas"]
            and (self.homes is None or self.homes.get((name, slot)) == host)
        ]


class Site:
    """Three hosts on which Docker Swarm runs. The client dies when it has made ``changes_left`` changes."""

    def __init__(self) -> None:
        self.docker, self.pyswarm = Swarm(), Swarm()
        self.docker.nodes, self.docker.hosts = {host: node(host) for host in HOSTS}, set(HOSTS)
        self.docker.services = {"db": service("db", "data"), "shards": service("shards", "s{{.Task.Slot}}", 3)}
        self.records: dict[str, bytes] = {}
        self.saved: dict[str, Swarm] = {}
        #: The IDs of the tasks whose logs the hosts have saved.
        self.saved_logs: set[str] = set()
        #: The content of every host's ``daemon.json``.
        self.engine_settings: dict[str, object] = {}
        self.unlock_key = ""
        self.owners: dict[str, str] = {}
        #: The replicas that have started without their data; None if that fails the test.
        self.strays: list[tuple[str, int]] | None = None
        self.changes_left: float = float("inf")
        #: Whether the client has seen the manager listen for gossip since its engine was stopped.
        self.has_gossip = True
        self._started = 0
        for (name, slot), host in HOMES.items():
            self._start(self.docker, name, slot, host)
        self.machines = self.another_client()

    def spend(self) -> None:
        """Counts a change that the client is about to make."""
        if self.changes_left <= 0:
            raise Died
        self.changes_left -= 1

    def another_client(self) -> list[Machine]:
        return [_Machine(self, host) for host in HOSTS]

    def schedule(self) -> None:
        """Lets both swarms stop and start tasks."""
        for swarm in (self.docker, self.pyswarm):
            for task in (task for task in swarm.tasks if task["DesiredState"] == "running"):
                if task["NodeID"] not in swarm.allowed(task["ServiceID"], task["Slot"], "active", "pause"):
                    task["DesiredState"] = task["Status"]["State"] = "shutdown"
            for name, slot in HOMES if HOSTS[0] in swarm.hosts else ():
                if name in swarm.services and (name, slot) not in swarm.running():
                    for host in swarm.allowed(name, slot, "active")[:1]:
                        self._start(swarm, name, slot, host)

    def _start(self, swarm: Swarm, name: str, slot: int, host: str) -> None:
        if host != HOMES[name, slot]:
            assert self.strays is not None, f"{name}.{slot} starts on {host}, without its data"
            self.strays.append((name, slot))
        assert (name, slot) not in self.docker.running() | self.pyswarm.running(), f"{name}.{slot} runs twice"
        self._started += 1
        swarm.tasks.append(
            {
                "ID": f"task{self._started}",
                "ServiceID": name,
                "Slot": slot,
                "NodeID": host,
                "DesiredState": "running",
                "Status": {"State": "running"},
                "CreatedAt": (_BEGIN + timedelta(seconds=self._started)).isoformat(),
            }
        )


class _Api:
    """The engine or the pyswarmd of a host."""

    def __init__(self, site: Site, host: str, kind: str) -> None:
        self._site, self._host, self._kind = site, host, kind

    @property
    def _swarm(self) -> Swarm:
        return cast("Swarm", getattr(self._site, self._kind))

    def get(self, path: str, **query: str) -> Any:
        swarm, host = self._swarm, self._host
        is_in = host in swarm.hosts
        about = {
            "NodeID": host if is_in else "",
            "NodeAddr": node(host)["Status"]["Addr"],
            "LocalNodeState": "active" if is_in else "inactive",
            "ControlAvailable": is_in and host == swarm.manager,
        }
        tasks = [] if "filters" in query else self._site.docker.tasks + self._site.pyswarm.tasks
        answers: dict[str, Any] = {
            "/info": {"Swarm": about, "DockerRootDir": "/var/lib/docker"},
            "/version": {"ApiVersion": "1.45"},
            "/volumes": {"Volumes": []},
            "/networks": [],
            "/containers/json": [
                {
                    "Id": t["ID"],
                    "Names": [t["ID"]],
                    "Labels": {TASK_ID_LABEL: t["ID"], SERVICE_ID_LABEL: t["ServiceID"]},
                    "State": "running",
                    "Mounts": [],
                }
                for t in tasks
                if (t["NodeID"], t["DesiredState"]) == (host, "running")
            ],
        }
        if path not in answers and not path.startswith(("/networks/", "/images/")):
            if not about["ControlAvailable"]:
                raise DaemonError(503, "this node is not a swarm manager")
            answers = self._managers_answers(json.loads(query.get("filters", "{}")))
        if path not in answers:
            raise DaemonError(404, f"{path} is not found")
        return deepcopy(answers[path])

    def _managers_answers(self, filters: Mapping[str, list[str]]) -> dict[str, Any]:
        swarm = self._swarm
        return {
            "/swarm": {**swarm.about, "JoinTokens": {"Worker": f"SWMTKN-1-{'0' * 50}-{'0' * 25}"}},
            "/nodes": list(swarm.nodes.values()),
            "/services": [] if filters else list(swarm.services.values()),
            "/tasks": [task for task in swarm.tasks if not filters or task["DesiredState"] == "running"],
            "/secrets": [],
            "/configs": [],
            "/pyswarm/volumes": {"Volumes": []},
            "/swarm/unlockkey": {"UnlockKey": self._site.unlock_key},
            "/pyswarm/recovery-key": {"RecoveryKey": "PYSWARM-RECOVERY-1-KEY"},
            "/pyswarm/recovery-key/known": {"RecoveryKey": ""},
            "/pyswarm/status": {},
            "/pyswarm/networks/check": {},
            **{f"/nodes/{key}": each for key, each in swarm.nodes.items()},
            **{f"/services/{key}": each for key, each in swarm.services.items()},
        }

    def delete(self, path: str, **_: str) -> None:
        raise DaemonError(404, f"{path} is not found")

    def post(self, path: str, body: Any = None, **_: str) -> Any:
        self._site.spend()
        swarm, host, body = self._swarm, self._host, deepcopy(body)
        match path.split("/")[1:]:
            case ["swarm", "init" | "join" as verb]:
                assert host not in swarm.hosts
                if verb == "init":
                    swarm = self._site.pyswarm = Swarm()
                    swarm.homes = {}
                swarm.hosts.add(host)
                swarm.nodes[host] = node(host, body["Availability"])
            case ["swarm", "leave"]:
                swarm.hosts.discard(host)
            case ["nodes" | "services" as kind, key, "update"]:
                getattr(swarm, kind)[key]["Spec"] = body
            case ["pyswarm", "move-in", "logs"]:
                self._site.saved_logs |= body["Stacks"].keys()
                return {"Failures": []}
            case ["pyswarm", "move-in", "services", key]:
                assert swarm.homes is not None
                prepared = {"Spec": {**body["Spec"], "EndpointSpec": {"Mode": "dnsrr"}}}
                stored = swarm.services.setdefault(key, {"ID": key, **prepared, "Pyswarm": {"StoppedAt": "now"}})
                if "Start" in body and stored.pop("Pyswarm", None):
                    stored["Spec"]["EndpointSpec"] = body["Spec"].get("EndpointSpec", {})
                swarm.homes |= {(key, r["Slot"]): r["NodeID"] for r in body.get("Start", {}).get("Replicas", ())}
            case _:
                raise AssertionError(path)
        self._site.schedule()
        return {}


class _Machine(Machine):
    def __init__(self, site: Site, host: str) -> None:
        super().__init__(
            host, host, cast("Any", _Api(site, host, "docker")), cast("Any", _Api(site, host, "pyswarm"))
        )
        self._site = site

    def run(self, script: str, files: Mapping[str, bytes] | None = None) -> list[str]:
        return []

    def complete_join(self, manager: Any, role: str) -> None: ...

    def run_doctor(self) -> None: ...

    def facts(self, data_root: str) -> HostFacts:
        self._site.has_gossip |= self.name == HOSTS[0] and self.name in self._site.docker.hosts
        return HostFacts(
            listening=frozenset({GOSSIP_PORT} if self.name in self._site.docker.hosts else ()),
            mtus={node(self.name)["Status"]["Addr"]: 1500},
            expires_at=datetime.now(UTC) + timedelta(days=90),
            has_saved_state=self.name in self._site.saved,
            engine_settings=self._site.engine_settings,
        )

    def read_record(self) -> Record | None:
        stored = self._site.records.get(self.name)
        return decode_record(stored) if stored else None

    def claim(self, owner: str) -> Record | None:
        self._owner = self._site.owners[self.name] = owner
        return self.read_record()

    def _change(self, script: str, files: Mapping[str, bytes] | None = None) -> None:
        if self._site.owners.get(self.name) != self._owner:
            raise CliError("another command has continued the takeover")

    def leave_docker_swarm(self) -> None:
        self.require_owner()
        self.engine.post("/swarm/leave")

    def write_record(self, record: Record) -> None:
        self._site.spend()
        self._site.records[self.name] = msgspec.json.encode(record)

    def forget(self) -> None:
        self._site.spend()
        self._site.records.pop(self.name, None)
        self._site.saved.pop(self.name, None)
        self._site.owners.pop(self.name, None)

    def save_state(self, data_root: str) -> None:
        self._site.spend()
        assert self.name in self._site.docker.hosts, "an engine that has left has no state"
        self._site.saved[self.name] = deepcopy(self._site.docker)

    def restore_state(self, data_root: str) -> None:
        self._site.spend()
        site, saved = self._site, deepcopy(self._site.saved[self.name])
        site.docker.hosts.discard(self.name)
        if self.name == HOSTS[0]:
            saved.hosts = site.docker.hosts
            site.docker, site.has_gossip = saved, False

    def start_engine(self) -> None:
        self._site.spend()
        assert self.name == HOSTS[0] or self._site.has_gossip, "a worker starts before its manager listens"
        self._site.docker.hosts.add(self.name)
        self._site.schedule()
