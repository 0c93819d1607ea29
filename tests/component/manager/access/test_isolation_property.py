"""For any requests of an operator of one stack, the responses and what that stack's tasks can read are the same
whether or not other stacks exist.

Each request goes to two swarms. In one of them an admin deploys and removes ``blog`` and ``shop_eu`` in between.
A new kind of object needs its names in the lists below, and its requests in ``Requests``.
"""

import json
import random
import re
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from support.stack_world import MINE, Response, StackWorld, container_id, file_spec, labels, stack_world

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.gateway.docker_json import service_views

STEPS = 60
OTHERS = {"blog": 8001, "shop_eu": 8002}
#: For each kind: the operator's own names, and those that the other stacks use.
NAMES = {
    "service": (["shop_web", "shop_db"], ["blog_db", "shop_eu_db"]),
    "network": (["shop_default", "shared"], ["blog_default", "shop_eu_default"]),
    "secret": (["shop_pw"], ["blog_pw", "shop_eu_pw"]),
    "config": (["shop_conf"], ["blog_conf", "shop_eu_conf"]),
    "volume": (
        ["shop_data", "shop_{{.Task.Slot}}", "{{.Service.Name}}_data"],
        [
            *("blog_data", "shop_eu_data", "shop_eu_db_2", "shop_{{`eu`}}_data"),
            *('shop_{{index .Service.Labels "region"}}_data', 'shop_{{if eq .Task.Slot "2"}}eu{{end}}_data'),
        ],
    ),
}
#: The refusals that may tell of another stack: each for a name, port or subnet that it has taken.
TAKEN = re.compile(
    r"(service|secret|config|network with name) (blog|shop_eu)_\w+ already exists"
    r"|may not use volume (shop_eu_|shop_\{\{(`|index|if))"
    r"|port '800[12]' is already in use by another stack"
)

#: A request for a swarm, as ids and versions differ between the two: method, path and body.
Request = Callable[[StackWorld], tuple[str, str, Any]]


def services_of(stack: str) -> list[dict[str, Any]]:
    sources = (f"{stack}_data", "{{.Service.Name}}_{{.Task.Slot}}")
    mounts = [{"Type": "volume", "Source": source, "Target": f"/{n}"} for n, source in enumerate(sources)]
    networks = [{"Target": name, "Aliases": ["db"]} for name in (f"{stack}_default", "shared")]
    return [
        {
            "Name": f"{stack}_db",
            "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Mounts": mounts}, "Networks": networks},
            "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": OTHERS[stack]}]},
        }
    ]


class Requests:
    """Makes up the operator's requests. ``crowded`` is the swarm with the other stacks, whose ids the operator is
    taken to know."""

    def __init__(self, rng: random.Random, crowded: StackWorld) -> None:
        self._rng, self._crowded = rng, crowded

    def any(self) -> Request:
        makers = {
            self.create_service: 6,
            self.update_service: 5,
            self.check_stack: 2,
            self.create_network: 1,
            self.create_file: 3,
            self.update_file: 2,
            self.remove: 2,
            self.inspect: 4,
            self.listing: 3,
            self.container: 3,
            self.events: 1,
        }
        return self._rng.choices(list(makers), list(makers.values()))[0]()

    def _name(self, kind: str, foreign: float = 0.5) -> str:
        return self._rng.choice(NAMES[kind][self._rng.random() < foreign])

    def _stack(self) -> str:
        return MINE if self._rng.random() < 0.9 else self._rng.choice([*OTHERS, ""])

    def _found(self, world: StackWorld, kind: str, name: str) -> Any:
        """The object in this swarm, or else that of another stack."""
        tables = (getattr(each.store.view, f"{kind}s") for each in (world, self._crowded))
        return next((found for table in tables if (found := table.by_name(name)) is not None), None)

    def _id(self, world: StackWorld, kind: str, name: str) -> str:
        found = self._found(world, kind, name)
        return found.id if found is not None else "0" * 25

    def _ref(self, kind: str, name: str) -> Callable[[StackWorld], str]:
        by_id = self._rng.random() < 0.4
        return lambda world: self._id(world, kind, name) if by_id else name

    def _update(self, kind: str, name: str, body: Callable[[StackWorld], Any], query: str = "") -> Request:
        ref = self._ref(kind, name)

        def request(world: StackWorld) -> tuple[str, str, Any]:
            found = self._found(world, kind, name)
            if found is not None and kind != "service":
                view = (world if found.id in getattr(world.store.view, f"{kind}s") else self._crowded).store.view
                found = getattr(view, f"{kind}s").versions(found.id)[-1]
            version = found.version.index if found is not None else 1
            return "POST", f"/{kind}s/{ref(world)}/update?version={version}{query}", body(world)

        return request

    def _service(self, name: str) -> Callable[[StackWorld], dict[str, Any]]:
        rng = self._rng
        given = {**labels(self._stack()), "region": rng.choice(["eu", "us"])}
        # At most one part aims at another stack, so that the refusal of one does not hide that of the next.
        aim = rng.choice(
            ["", "secret", "config", "volume", "volume", "network", "service", "alias", "port", "image"]
        )

        def some(kind: str, share: float) -> list[str]:
            return [self._name(kind, kind == aim)] if kind == aim or rng.random() < share else []

        files = {kind: some(kind.lower(), 0.05) for kind in ("Secret", "Config")}
        mounts = [{"Type": "volume", "Source": one, "Target": "/d"} for one in some("volume", 0.3)]
        networks = [self._ref("network", one) for one in (["shared"] if aim == "alias" else some("network", 0.3))]
        wanted = self._name("service", 1) + rng.choice(["", ".1"]) if aim == "alias" else "db"
        aliases, hostname = rng.choice([([wanted], ""), ([], "{{if .Task.Slot}}" + wanted + "{{end}}")])
        numbers = [rng.choice(list(OTHERS.values()))] if aim == "port" else rng.choice([[], [], [0], [8000]])
        ports = [{"TargetPort": 80, "PublishedPort": number} for number in numbers]
        condition = rng.choice(["started", "completed"])
        needs = [{"Service": one, "Condition": condition} for one in some("service", 0.05)]
        image = "" if aim == "image" else "busybox"

        def spec(world: StackWorld) -> dict[str, Any]:
            container: dict[str, Any] = {"Image": image, "Mounts": mounts, "Hostname": hostname}
            for kind, names in files.items():
                container[f"{kind}s"] = [
                    {f"{kind}ID": self._id(world, kind.lower(), one), f"{kind}Name": one, "File": {"Name": one}}
                    for one in names
                ]
            attached = [{"Target": ref(world), "Aliases": aliases} for ref in networks]
            return {
                "Name": name,
                "Labels": given,
                "TaskTemplate": {"ContainerSpec": container, "Networks": attached},
                "EndpointSpec": {"Ports": ports},
                "Pyswarm": {"DependsOn": needs},
            }

        return spec

    def create_service(self) -> Request:
        spec = self._service(self._name("service", 0.1))
        return lambda world: ("POST", "/services/create", spec(world))

    def update_service(self) -> Request:
        name = self._name("service", 0.25)
        spec, way = self._service(name), self._rng.choices(["spec", "labels", "rollback"], [5, 2, 1])[0]

        def body(world: StackWorld) -> Any:
            found = self._found(world, "service", name)
            if way != "labels" or found is None or found.spec.labels[STACK_LABEL] != MINE:
                return spec(world)
            return {**service_views.service(found)["Spec"], "Labels": spec(world)["Labels"]}

        return self._update("service", name, body, "&rollback=previous" if way == "rollback" else "")

    def check_stack(self) -> Request:
        spec, removed = self._service(self._name("service", 0.3)), [self._name("service", 0.7)]
        return lambda world: ("POST", "/pyswarm/stacks/check", {"Removed": removed, "Services": [spec(world)]})

    def create_network(self) -> Request:
        spec = {"Name": self._name("network", 0.2), "Driver": "overlay", "Labels": labels(self._stack())}
        return lambda _world: ("POST", "/networks/create", spec)

    def _file(self) -> tuple[str, dict[str, Any]]:
        kind = self._rng.choice(["secret", "config"])
        content = f"content of {self._rng.choice([MINE, 'the operator'])}"
        return kind, file_spec(self._name(kind), self._stack(), content)

    def create_file(self) -> Request:
        kind, spec = self._file()
        return lambda _world: ("POST", f"/{kind}s/create", spec)

    def update_file(self) -> Request:
        kind, spec = self._file()
        return self._update(kind, spec["Name"], lambda _world: spec)

    def remove(self) -> Request:
        kind = self._rng.choice(["service", "network", "secret", "config"])
        ref = self._ref(kind, self._name(kind))
        return lambda world: ("DELETE", f"/{kind}s/{ref(world)}", None)

    def inspect(self) -> Request:
        kind, path = self._rng.choice(
            [
                *((kind, f"/{kind}s/@") for kind in ("service", "network", "secret", "config")),
                *(("network", "/networks/@?verbose=1"), ("secret", "/secrets/@%401")),
                *(("service", "/tasks/@.1"), ("service", "/tasks/@.7"), ("service", "/pyswarm/services/@/why")),
                *(("service", '/tasks?filters={"service":["@"]}'), ("service", "/services/@/logs")),
            ]
        )
        ref = self._ref(kind, self._name(kind))
        return lambda world: ("GET", path.replace("@", ref(world)), None)

    def listing(self) -> Request:
        path = self._rng.choice(
            ["/services?status=1", "/tasks", "/networks", "/secrets", "/configs", "/networks/shared"]
        )
        return lambda _world: ("GET", path, None)

    def container(self) -> Request:
        method, path, body = self._rng.choice(
            [("GET", "stats?stream=0", None), ("GET", "json", None), ("POST", "exec", {"Cmd": ["sh"]})]
        )
        ref = container_id(self._name("service", 0.4), 1)[: self._rng.choice([12, 64])]
        return lambda _world: (method, f"/containers/{ref}/{path}", body)

    def events(self) -> Request:
        filters = json.dumps(self._rng.choice([{}, {}, {"service": [self._name("service")]}]))
        return lambda world: ("GET", f"/events?since={world.since_s}&until={time.time()}&filters={filters}", None)


def is_taken(response: Response) -> bool:
    """Whether it is one of the refusals that may differ, and says no more than that."""
    if not response.text.startswith(('{"message"', '{"Kind"')):
        return False
    message = response.json.get("message") or response.json.get("Message") or ""
    return bool(TAKEN.search(message)) and not re.search(r"\b[0-9a-z]{25}\b", message)


async def change_other_stack(rng: random.Random, crowded: StackWorld) -> str:
    stack = rng.choice(list(OTHERS))
    service = crowded.store.view.services.by_name(f"{stack}_db")
    if service is not None and service.spec.labels[STACK_LABEL] == stack and rng.random() < 0.3:
        assert (await crowded.admin("DELETE", f"/services/{service.id}")).status == 200
        return "removed"
    done = await crowded.deploy(stack, services_of(stack))
    # Only a name or port that the operator has taken is in the way.
    assert done.status < 300 or done.status == 409 or "is already in use" in done.text, done
    return "deployed" if done.status < 300 else "not deployed"


async def test_other_stacks_make_no_difference_to_an_operator(tmp_path: Path) -> None:
    await compare(tmp_path, range(12))


@pytest.mark.long
async def test_nor_do_they_in_many_more_runs(tmp_path: Path) -> None:
    await compare(tmp_path, range(12, 112))


async def compare(tmp_path: Path, seeds: range) -> None:
    seen: Counter[object] = Counter()
    async with stack_world(tmp_path / "a") as alone, stack_world(tmp_path / "b") as crowded:
        for seed in seeds:
            rng = random.Random(seed)
            requests, history = Requests(rng, crowded), [f"seed {seed}"]
            await alone.reset()
            await crowded.reset()
            # In every other run, the operator comes first and can take names.
            first = 0 if seed % 2 else STEPS // 2
            for step in range(STEPS):
                if step in (first, first + 1, first + 2) or (step > first and rng.random() < 0.05):
                    history.append(await change_other_stack(rng, crowded))
                    seen[history[-1]] += 1
                else:
                    request = requests.any()
                    for_alone, for_crowded = request(alone), request(crowded)
                    response = await crowded.operator(*for_crowded)
                    history.append(f"{json.dumps(for_crowded)} -> {response.status}")
                    seen["taken" if is_taken(response) else response.status] += 1
                    if response.status < 300 and response.text:
                        seen[for_crowded[1].partition("?")[0].rpartition("/")[2]] += 1
                    if not is_taken(response):
                        expected = alone.normalised(await alone.operator(*for_alone))
                        found = crowded.normalised(response)
                        assert found == expected, "\n".join([*history, found.text, expected.text])
                read = crowded.readable(), alone.readable()
                assert read[0] == read[1], "\n".join([*history, *map(str, read)])
    outcomes = (200, 201, 204, 400, 403, 404, 409, "taken", "deployed", "not deployed", "removed")
    assert all(seen[outcome] for outcome in (*outcomes, "stats", "events", "exec")), seen
