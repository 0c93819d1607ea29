"""Sends the objects to a swarm, and records what it answers."""

from http import HTTPStatus
from typing import Any

from lab import api

from support.api_comparison import objects
from support.api_comparison.objects import Json
from support.env import wait_until

#: Only ends a hang, so it is long enough for a busy machine.
_TIMEOUT_S = 120.0
_UPDATE_ATTEMPTS = 5
#: The status and the body of each answer, by the kind of object, its name and the step, as in
#: ``services/minimal/inspect``.
Answers = dict[str, Json]


def record(socket: str) -> tuple[Answers, dict[str, str]]:
    """Creates, inspects, lists, updates and removes the objects. Returns the answers, and the objects' IDs under
    keys such as ``services/minimal``.
    """
    swarm = Recorder(socket)
    for kind, bodies in (
        ("networks", objects.NETWORKS),
        ("secrets", objects.SECRETS),
        ("configs", objects.CONFIGS),
    ):
        swarm.create(kind, bodies)
    swarm.create("services", objects.services(swarm.ids))
    made = list(swarm.ids)
    for key in made:
        swarm.read(key)
    for key in made:
        if not key.startswith("networks/"):
            swarm.update(key)
    swarm.refuse()
    swarm.list_accepted_nodes()
    swarm.ids["networks/ingress"] = swarm.send("GET", "/networks/ingress")["Body"]["Id"]
    swarm.read("networks/ingress")
    for key in reversed(made):
        swarm.remove(key)
    return swarm.answers, swarm.ids


def pause_node(socket: str) -> None:
    """Keeps tasks from starting in a swarm of one node, as global services and jobs cannot have 0 replicas."""

    def is_paused() -> bool:
        _, (node,) = api.request(socket, "GET", "/nodes", timeout_s=_TIMEOUT_S)
        path = f"/nodes/{node['ID']}/update?version={node['Version']['Index']}"
        status, _ = api.request(socket, "POST", path, {**node["Spec"], "Availability": "pause"}, _TIMEOUT_S)
        return status == HTTPStatus.OK

    wait_until(is_paused, _TIMEOUT_S, "the node is paused")


class Recorder:
    """Sends requests to the swarm on ``socket``, and keeps the answers and the IDs of the objects."""

    def __init__(self, socket: str) -> None:
        self.socket = socket
        self.answers: Answers = {}
        self.ids: dict[str, str] = {}

    def create(self, kind: str, bodies: dict[str, Json]) -> None:
        for name, body in bodies.items():
            key = f"{kind}/{name}"
            answer = self._record(f"{key}/create", "POST", f"/{kind}/create", {**body, "Name": name})
            assert answer["Status"] == HTTPStatus.CREATED, (key, answer)
            self.ids[key] = answer["Body"].get("ID") or answer["Body"]["Id"]
            self.wait_allocated(key)
        again = {**bodies["minimal"], "Name": "minimal"}
        self._record(f"{kind}/minimal/create-again", "POST", f"/{kind}/create", again)

    def read(self, key: str) -> None:
        kind = key.partition("/")[0]
        self._record(f"{key}/inspect", "GET", self._path(key))
        self._record(f"{key}/list", "GET", f'/{kind}?filters={{"id":["{self.ids[key]}"]}}')
        if kind == "services":
            self._record(f"{key}/inspect-defaults", "GET", f"{self._path(key)}?insertDefaults=true")
            self._record(f"{key}/inspect-no-defaults", "GET", f"{self._path(key)}?insertDefaults=false")

    def update(self, key: str) -> None:
        """Sends back the spec that ``inspect`` returned, and then the same with another label. Repeats each update
        with the version that it has replaced.
        """
        for step, labels in (("same", {}), ("label", {"release": "2"})):
            path, spec = self._update(key, f"update-{step}", labels)
            self._record(f"{key}/inspect-after-{step}", "GET", self._path(key))
            self._record(f"{key}/repeat-{step}", "POST", path, spec)

    def _update(self, key: str, step: str, labels: dict[str, str]) -> tuple[str, Json]:
        """Returns the path and the body of the update. Tries again if Docker Swarm itself has changed the object
        since it was inspected.
        """
        for _ in range(_UPDATE_ATTEMPTS):
            shown = self.send("GET", self._path(key))["Body"]
            path = f"{self._path(key)}/update?version={shown['Version']['Index']}"
            spec = {**shown["Spec"], "Labels": shown["Spec"]["Labels"] | labels}
            if "out of sequence" not in str(self._record(f"{key}/{step}", "POST", path, spec)):
                break
        return path, spec

    def refuse(self) -> None:
        """Tries to remove objects that a service uses."""
        for key in ("networks/subnet", "secrets/password", "configs/settings"):
            self._record(f"{key}/remove-used", "DELETE", self._path(key))

    def list_accepted_nodes(self) -> None:
        self._record("nodes/accepted/list", "GET", '/nodes?filters={"membership":["Accepted"]}')

    def remove(self, key: str) -> None:
        def is_unused() -> bool:
            return "in use" not in str(self._record(f"{key}/remove", "DELETE", self._path(key)))

        wait_until(is_unused, _TIMEOUT_S, f"{key} is removed")
        self._record(f"{key}/inspect-removed", "GET", self._path(key))

    def wait_allocated(self, key: str) -> None:
        """Waits until an object has its addresses and ports, which Docker Swarm assigns after it has answered."""

        def is_allocated() -> bool:
            shown = self.send("GET", self._path(key))["Body"]
            if key.startswith("networks/"):
                return bool(shown["IPAM"]["Config"] and shown["Options"])
            if not key.startswith("services/"):
                return True
            spec = shown["Spec"]
            networks = [each for each in spec["TaskTemplate"].get("Networks", ()) if each["Target"] != "host"]
            needs_endpoint = networks or spec.get("EndpointSpec", {}).get("Ports")
            return not needs_endpoint or len(shown["Endpoint"]) > 1

        wait_until(is_allocated, _TIMEOUT_S, f"{key} has its addresses")

    def _path(self, key: str) -> str:
        return f"/{key.partition('/')[0]}/{self.ids[key]}"

    def _record(self, step: str, method: str, path: str, body: Any = None) -> Json:
        self.answers[step] = self.send(method, path, body)
        return self.answers[step]

    def send(self, method: str, path: str, body: Any = None) -> Json:
        status, answer = api.request(self.socket, method, path, body, _TIMEOUT_S)
        return {"Status": status, "Body": answer}
