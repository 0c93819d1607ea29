"""Draws respelled requests, and sends them to a swarm. No request starts a container."""

import json
from collections import defaultdict
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http import HTTPStatus
from random import Random
from typing import NamedTuple
from urllib.parse import quote

from support.api_comparison import objects
from support.api_comparison.answers import Answers, Recorder, pause_node
from support.api_comparison.comparison import with_names
from support.api_comparison.objects import Json
from support.api_comparison.respelling import empty_values, in_any_case, respelled

#: The objects that the services use, by kind.
_USED = {
    "networks": {name: objects.NETWORKS[name] for name in ("minimal", "subnet")},
    "secrets": objects.SECRETS,
    "configs": objects.CONFIGS,
}
#: What stands for the ID of such an object in a body, as each swarm has its own IDs.
_PLACEHOLDERS = {f"{kind}/{name}": f"<{kind}/{name}>" for kind, bodies in _USED.items() for name in bodies}
_NAME = "respelled"
_LANES_AT_ONCE = 8
_BODIES: dict[str, dict[str, Json]] = {
    "services": {name: {**body, "Name": name} for name, body in objects.services(_PLACEHOLDERS).items()},
    "networks": {name: {**body, "Name": _NAME} for name, body in objects.NETWORKS.items() if name != "subnet"},
    "secrets": {name: {**body, "Name": _NAME} for name, body in objects.SECRETS.items()},
    "configs": {name: {**body, "Name": _NAME} for name, body in objects.CONFIGS.items()},
    "nodes": objects.NODES,
    "swarm": objects.SWARMS,
    "volumes": {"full": {**objects.VOLUME, "Name": _NAME}},
    "containers": {"full": objects.CONTAINER},
    **{name: {"full": body} for name, body in objects.DECLINED.items()},
}
_EMPTY = {kind: empty_values(bodies.values()) for kind, bodies in _BODIES.items()}
# False would ask for a network without IPv4, which pyswarm refuses. Engine 26 does not know the field.
_EMPTY["networks"][()]["EnableIPv4"] = None
#: The filters of each kind's list. Those of nodes and tasks have words that the engine takes in any letter case.
#: The filter ``membership`` is missing because its results differ: see the row ``node-membership``.
_FILTERS = {
    "nodes": {"role": "manager"},
    "tasks": {"desired-state": "accepted"},
    "secrets": {"name": "pass", "label": "tier=front"},
    "networks": {"driver": "overlay", "scope": "swarm"},
}
#: The fields of ``inspect`` that hold the settings, for the kinds that have no ``Spec``. All of a network's count.
_SETTINGS = {"volumes": ("Name", "Driver", "Labels", "Options"), "containers": ("Config", "HostConfig")}
#: The requests, and how often each is drawn.
_WEIGHTS = {
    ("services", "create"): 10,
    ("services", "update"): 4,
    ("networks", "create"): 2,
    **{(kind, action): 1 for kind in ("secrets", "configs") for action in ("create", "update")},
    ("nodes", "update"): 1,
    ("swarm", "update"): 1,
    **{(kind, "create"): 0.5 for kind in _SETTINGS},
    **{(name, "decline"): 0.5 for name in objects.DECLINED},
    **{(kind, "list"): 0.25 for kind in _FILTERS},
}


class Example(NamedTuple):
    """A respelled request."""

    kind: str
    #: ``create``, ``update`` or ``list``, or ``decline`` for the requests in ``objects.DECLINED``.
    action: str
    #: The name of the object in ``objects.py`` that the request describes.
    name: str
    #: The JSON of the body, or of a list's filters.
    text: str


def draw(random: Random, count: int) -> list[Example]:
    """Returns ``count`` random examples. The first ones respell each body of each request with every habit,
    because chance alone reaches a rare field such as a port's protocol only once in hundreds of examples.
    """
    examples = [
        _example(random, kind, action, name, has_every_habit=True)
        for kind, action in _WEIGHTS
        for name in _names(kind, action)
    ]
    for kind, action in random.choices(list(_WEIGHTS), list(_WEIGHTS.values()), k=count - len(examples)):
        examples.append(_example(random, kind, action, random.choice(_names(kind, action)), has_every_habit=False))
    return examples


def _names(kind: str, action: str) -> list[str]:
    """Returns the names of the bodies that a request may have."""
    if action == "list":
        return ["all"]
    if (kind, action) == ("services", "update"):
        # Docker Engine can crash if a service is removed just after an update has removed one of its tasks.
        return [name for name, body in _BODIES[kind].items() if body.get("Mode") == objects.NO_REPLICAS]
    return list(_BODIES[kind])


def _example(random: Random, kind: str, action: str, name: str, has_every_habit: bool) -> Example:
    if action == "list":
        filters: Json = {}
        for key, value in _FILTERS[kind].items():
            word = in_any_case(random, value) if kind in ("nodes", "tasks") else value
            filters[key] = [word]
        if random.random() < 0.5:
            filters = {key: dict.fromkeys(words, True) for key, words in filters.items()}
        return Example(kind, action, name, json.dumps(filters))
    body = _BODIES[kind][name]
    if action == "update":
        body = {**body, "Labels": {**(body.get("Labels") or {}), "release": str(random.randrange(1000))}}
    return Example(kind, action, name, respelled(random, body, _EMPTY[kind], has_every_habit))


def answers_to(examples: Sequence[Example], socket: str) -> dict[Example, tuple[Json, Answers]]:
    """Sends the examples to the swarm of one node on ``socket``, and returns the result of ``_Sender.answer`` for
    each. Examples that cannot disturb each other are sent at the same time.
    """
    lanes: dict[tuple[str, str], list[Example]] = defaultdict(list)
    alone = []
    for example in examples:
        if example.action in ("list", "decline") or example.kind in ("nodes", "swarm"):
            alone.append(example)
        else:
            lanes[example.kind, _BODIES[example.kind][example.name].get("Name", "")].append(example)
    swarm = Recorder(socket)

    def send(lane: list[Example]) -> dict[Example, tuple[Json, Answers]]:
        sender = _Sender(socket)
        sender.ids = dict(swarm.ids)
        return {example: sender.answer(example) for example in lane}

    try:
        for kind, bodies in _USED.items():
            swarm.create(kind, bodies)
        found = send(alone)
        with ThreadPoolExecutor(_LANES_AT_ONCE) as pool:
            for answers in pool.map(send, lanes.values()):
                found |= answers
        return found
    finally:
        for key in swarm.ids:
            swarm.remove(key)


class _Sender(Recorder):
    """Sends examples to a swarm, one after the other."""

    def answer(self, example: Example) -> tuple[Json, Answers]:
        """Sends the example, and removes what it has created. Returns the answer to the request, and what the
        swarm then showed; that is empty if the request was refused.
        """
        kind, action, name, text = example
        step = f"{kind}/{name}/inspect"
        if action == "list":
            answer = self.send("GET", f"/{kind}?filters={quote(text)}")
            return answer, {step: {"Status": answer["Status"], "Body": len(answer["Body"])}}
        if action == "decline":
            answer = self.send("POST", f"/swarm/{kind}", text.encode())
            is_read = answer["Status"] != HTTPStatus.BAD_REQUEST
            return answer, {step: answer} if is_read else {}
        with self._object_before(example) as path:
            body = self._with_ids(text)
            answer = self._send_update(path, body) if path else self.send("POST", f"/{kind}/create", body)
            if answer["Status"] >= HTTPStatus.BAD_REQUEST:
                return answer, {}
            if path:
                return answer, self._shown(kind, step, path)
            with self._created(kind, answer) as path:
                return answer, self._shown(kind, step, path)

    @contextmanager
    def _object_before(self, example: Example) -> Iterator[str]:
        """Yields the path of the object that the example updates, or an empty text if it creates an object."""
        kind = example.kind
        if example.action == "create":
            yield ""
        elif kind == "swarm":
            yield "/swarm"
        elif kind == "nodes":
            yield f"/nodes/{self.send('GET', '/nodes')['Body'][0]['ID']}"
            pause_node(self.socket)
        else:
            answer = self.send("POST", f"/{kind}/create", self._with_ids(json.dumps(_BODIES[kind][example.name])))
            assert answer["Status"] == HTTPStatus.CREATED, (example, answer)
            with self._created(kind, answer) as path:
                yield path

    @contextmanager
    def _created(self, kind: str, answer: Json) -> Iterator[str]:
        """Yields the path of the object whose creation has this answer, and then removes the object."""
        key = f"{kind}/{_NAME}"
        self.ids[key] = answer["Body"].get("ID") or answer["Body"].get("Id") or answer["Body"]["Name"]
        path = f"/{kind}/{self.ids[key]}"
        if kind == "networks":
            self.wait_allocated(key)
        yield path
        removal = self.send("DELETE", path)
        assert removal["Status"] < HTTPStatus.BAD_REQUEST, removal
        del self.ids[key]

    def _send_update(self, path: str, body: bytes) -> Json:
        """Sends an update, and again if the swarm itself has changed the object since it was inspected."""
        while True:
            version = self.send("GET", path)["Body"]["Version"]["Index"]
            answer = self.send("POST", f"{path}/update?version={version}", body)
            if "out of sequence" not in str(answer):
                return answer

    def _shown(self, kind: str, step: str, path: str) -> Answers:
        """Returns what ``inspect`` shows of the settings of an object."""
        answer = self.send("GET", f"{path}/json" if kind == "containers" else path)
        if "Spec" in answer["Body"]:
            answer["Body"] = {"Spec": answer["Body"]["Spec"]}
        elif kind in _SETTINGS:
            answer["Body"] = {key: answer["Body"][key] for key in _SETTINGS[kind]}
        return with_names({step: answer}, self.ids)

    def _with_ids(self, text: str) -> bytes:
        for key, placeholder in _PLACEHOLDERS.items():
            text = text.replace(placeholder, self.ids[key])
        return text.encode()
