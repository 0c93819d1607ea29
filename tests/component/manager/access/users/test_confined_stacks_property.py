"""For any requests of an operator of one stack, the responses and what that stack's tasks can read are the same
whether or not other stacks exist.

Each request goes to two swarms. In one of them an admin deploys and removes ``blog`` and ``shop_eu`` in between,
and works with their volumes. A new kind of object needs its names in the lists below, and its requests in
``Requests``.
"""

import json
import random
import re
import time
from collections import Counter
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import pytest
from support.stack_volumes import STORE, VolumeHosts, add_volume_hosts
from support.stack_world import MINE, Response, StackWorld, container_id, file_spec, labels, stack_world

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.gateway.docker_json import service_views

pytestmark = pytest.mark.slow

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
#: The volumes that commands name: one that a service mounts, one that was made by hand, and one for restores.
VOLUMES = {stack: [f"{stack}_data", f"{stack}_old", f"{stack}_copy"] for stack in (MINE, *OTHERS)}
SETTINGS = [
    *({"size": size} for size in ("1G", "2G", "20G")),
    {"size": "2G", "standby": "1"},
    {"backup-every": "6h", "backup-max-pause": "30s", "backup-to": STORE},
]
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
    mounts[0]["VolumeOptions"] = {"DriverConfig": {"Options": {"size": "3G", "standby": "1"}}}
    networks = [{"Target": name, "Aliases": ["db"]} for name in (f"{stack}_default", "shared")]
    return [
        {
            "Name": f"{stack}_db",
            "TaskTemplate": {"ContainerSpec": {"Image": "busybox", "Mounts": mounts}, "Networks": networks},
            "EndpointSpec": {"Ports": [{"TargetPort": 80, "PublishedPort": OTHERS.get(stack, 0)}]},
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


class VolumeRequests:
    """Makes up requests about the volumes, backups and operations of ``stack``, and half as often about those of
    ``aims``. The last of ``hosts`` are those of the swarm with all stacks."""

    def __init__(
        self, rng: random.Random, hosts: dict[StackWorld, VolumeHosts], stack: str, aims: Sequence[str] = ()
    ) -> None:
        self._rng, self._hosts, self._own, self._aims = rng, hosts, stack, aims

    def any(self) -> Request:
        return self._rng.choices([self.change, self.restore, self.use, self.read], [4, 2, 3, 3])[0]()

    def _stack(self) -> str:
        return self._rng.choice(self._aims) if self._aims and self._rng.random() < 1 / 3 else self._own

    def _ref(self, of: Callable[[VolumeHosts, str], Sequence[Any]]) -> Callable[[StackWorld], str]:
        """The ID of a recent backup or operation."""
        stack, position = self._stack(), self._rng.randrange(2)
        *_, crowded = self._hosts

        def ref(world: StackWorld) -> str:
            found = of(self._hosts[world if stack == MINE else crowded], stack)
            return str(found[position % len(found)].id) if found else "0" * 25

        return ref

    def change(self) -> Request:
        rng = self._rng
        name, node = rng.choices(VOLUMES[self._stack()], [3, 3, 1])[0], rng.choice(["", "", "", "h1"])
        path, body = rng.choice(
            [
                *((f"{name}/update?node={node}", rng.choice(SETTINGS)),) * 2,
                *((f"{name}/backup?node={node}&store={rng.choice(['', STORE])}", None),) * 2,
                (f"{name}/move?node={node}&to=h2", None),
                (f"{name}/failover?node={node}", None),
            ]
        )
        return lambda _world: ("POST", f"/pyswarm/volumes/{path}", body)

    def restore(self) -> Request:
        """Always with a node: otherwise it goes to the one with the fewest volumes, and placement is shared."""
        rng, backup = self._rng, self._ref(VolumeHosts.backups)
        name = rng.choice([*VOLUMES[MINE][1:], *VOLUMES["shop_eu"], "shop_eu_old", "blog_copy"])
        query, body = rng.choice([("&backup=@", {}), ("&backup=@", {}), ("", {}), ("", {"size": "20G"})])
        path = f"/pyswarm/volumes/{name}/restore?node={rng.choice(['h1', 'h2'])}{query}"
        return lambda world: ("POST", path.replace("@", backup(world)), body)

    def use(self) -> Request:
        method, path = self._rng.choice(
            [
                *(("POST", "backups/@/verify"), ("POST", "backups/@/download"), ("DELETE", "backups/@")),
                *(("GET", "operations/@"), ("POST", "operations/@/cancel")),
            ]
        )
        ref = self._ref(VolumeHosts.backups if path.startswith("backups") else VolumeHosts.operations)
        return lambda world: (method, f"/pyswarm/{path.replace('@', ref(world))}", None)

    def read(self) -> Request:
        name = self._rng.choice(VOLUMES[self._stack()])
        path = self._rng.choice(
            [
                *("volumes", f"volumes?name={name}", "volumes?stale=1", f"volumes/{name}/failover"),
                *("backups", "operations", self._rng.choice(["backup-stores", "recovery-key", "swarm/recovery"])),
            ]
        )
        return lambda _world: ("GET", f"/pyswarm/{path}", None)


def is_taken(response: Response, body: Any) -> bool:
    """Whether the response to a request's ``body`` is one of the refusals that may differ, and says no more."""
    if not response.text.startswith(('{"message"', '{"Kind"')):
        return False
    message = response.json.get("message") or response.json.get("Message") or ""
    for spec in body.get("Services", [body]) if body else ():
        # A volume that is named after its service has a name of another stack if the service has one.
        message = message.replace("{{.Service.Name}}", spec.get("Name", ""))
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
    seen = await compare(tmp_path, range(8), range(2))
    outcomes = (200, 201, 204, 400, 403, 404, 409, "taken", "deployed", "not deployed", "removed")
    actions = ("stats", "events", "exec", "backup", "restore", "verify", "cancel", "operations", "backups")
    assert all(seen[each] for each in (*outcomes, *actions)), seen


@pytest.mark.seeds(new_for_s=60)
async def test_nor_do_they_with_other_requests(tmp_path: Path, seed: int) -> None:
    await compare(tmp_path, range(seed, seed + 2), range(seed, seed + 1))


async def compare(tmp_path: Path, seeds: range, volume_seeds: range) -> Counter[object]:
    """Compares two swarms under the requests of each seed, and returns how often each outcome was seen."""
    seen: Counter[object] = Counter()
    async with stack_world(tmp_path / "a") as alone, stack_world(tmp_path / "b") as crowded:
        hosts = {world: await add_volume_hosts(world) for world in (alone, crowded)}
        for seed in seeds:
            await Run(seed, hosts, seen).compare()
        for seed in volume_seeds:
            await VolumeRun(seed, hosts, seen).compare()
    return seen


class Run:
    """The steps of one seed."""

    def __init__(self, seed: int, hosts: dict[StackWorld, VolumeHosts], seen: Counter[object]) -> None:
        self._hosts, self._seen = hosts, seen
        self._alone, self._crowded = hosts
        self._rng = random.Random(seed)
        self._history = [f"{type(self).__name__} with seed {seed}"]
        # In every other run, the operator comes first and can take names.
        self._first = 0 if seed % 2 else STEPS // 2

    async def compare(self) -> None:
        for world, hosts in self._hosts.items():
            hosts.handmade.clear()
            await self._reset(world)
        for step in range(STEPS):
            if 0 <= step - self._first <= 2 or (step > self._first and self._rng.random() < 0.05):
                await self._change_other_stack()
            elif not await self._operate():
                continue
            read = [(world.readable(), hosts.taken_over()) for world, hosts in self._hosts.items()]
            assert read[0] == read[1], "\n".join([*self._history, *map(str, read)])

    async def _reset(self, world: StackWorld) -> None:
        await world.reset()

    async def _change_other_stack(self) -> None:
        self._history.append(await change_other_stack(self._rng, self._crowded))
        self._seen[self._history[-1]] += 1

    async def _operate(self) -> bool:
        """Does what is the same in both swarms. Returns whether that may have changed anything."""
        return await self._send(Requests(self._rng, self._crowded).any())

    async def _send(self, request: Request) -> bool:
        """Sends a request to both swarms and compares the responses."""
        alone, crowded, seen = self._alone, self._crowded, self._seen
        for_alone, for_crowded = request(alone), request(crowded)
        response = await crowded.operator(*for_crowded)
        self._history.append(f"{json.dumps(for_crowded)} -> {response.status}")
        may_differ = is_taken(response, for_crowded[2])
        seen["taken" if may_differ else response.status] += 1
        if response.status < 300 and response.text:
            seen[for_crowded[1].partition("?")[0].rpartition("/")[2]] += 1
        if not may_differ:
            expected = alone.normalised(await alone.operator(*for_alone))
            found = crowded.normalised(response)
            assert found == expected, "\n".join([*self._history, found.text, expected.text])
        return for_crowded[0] != "GET"


class VolumeRun(Run):
    """All stacks have volumes, backups and operations, and most requests are about these."""

    def __init__(self, seed: int, hosts: dict[StackWorld, VolumeHosts], seen: Counter[object]) -> None:
        super().__init__(seed, hosts, seen)
        self._first = STEPS // 4 if seed % 3 == 2 else 0

    async def _reset(self, world: StackWorld) -> None:
        await world.reset()
        assert (await world.deploy(MINE, services_of(MINE))).status < 300
        await self._give_volume(world, MINE)
        await self._hosts[world].let_time_pass()

    async def _give_volume(self, world: StackWorld, stack: str) -> None:
        """Makes a stack's volume by hand and begins its backup, unless its name is taken."""
        name = VOLUMES[stack][1]
        if all(volume.spec.name != name for volume in world.store.view.volumes.values()):
            self._hosts[world].handmade[name] = stack
            # Until an admin names that of shop_eu, only its host knows it.
            if stack != "shop_eu":
                assert (await world.admin("POST", f"/pyswarm/volumes/{name}/backup")).status == 200

    async def _change_other_stack(self) -> None:
        await super()._change_other_stack()
        crowded = self._crowded
        own = [v.spec.name for v in crowded.store.view.volumes.values() if v.spec.labels == labels(MINE)]
        for stack in OTHERS:
            await self._give_volume(crowded, stack)
        method, path, body = VolumeRequests(self._rng, self._hosts, self._rng.choice([*OTHERS])).change()(crowded)
        if path.split("/")[3] not in own:
            self._history.append(f"admin: {path} -> {(await crowded.admin(method, path, body)).status}")

    async def _operate(self) -> bool:
        if (chance := self._rng.random()) < 0.1:
            return await super()._operate()
        if chance < 0.2:
            for hosts in self._hosts.values():
                await hosts.let_time_pass()
            return True
        return await self._send(VolumeRequests(self._rng, self._hosts, MINE, list(OTHERS)).any())
