"""An operator who is limited to a stack gains nothing by spelling a request differently.

Each case is an allowed request, and a value that makes it forbidden. The forbidden value is then put where a
second reader of the JSON might miss it, and where only a second reader might see it.
"""

import json
import random
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from support.stack_world import MINE, Response, StackWorld, file_spec, labels, stack_world

from pyswarm.common.types.cluster import PERMISSIONS

Json = dict[str, Any]
CONTAINER = ("TaskTemplate", "ContainerSpec")
OWN_VOLUME = [{"Type": "volume", "Source": "shop_data", "Target": "/data"}]
BODIES: dict[str, Json] = {
    "services": {"Name": "shop_x", "Labels": labels(MINE), "TaskTemplate": {"ContainerSpec": {"Image": "a"}}},
    "networks": {"Name": "shop_x", "Labels": labels(MINE), "Driver": "overlay"},
    "secrets": file_spec("shop_x", MINE, "x"),
    "configs": file_spec("shop_x", MINE, "x"),
}


class Case(NamedTuple):
    """A field of a request to create an object, with a value that the operator may give it and one that is
    forbidden.
    """

    kind: str
    keys: tuple[str, ...]
    allowed: Any
    forbidden: Any


def cases(foreign_secret_id: str) -> Iterator[Case]:
    for kind in BODIES:
        yield Case(kind, ("Labels",), labels(MINE), labels("blog"))
    yield Case("networks", ("Driver",), "overlay", "macvlan")
    for mount in (
        {"Type": "bind"},
        {"Type": "B\u0131nd"},
        {"Type": ""},
        {"Type": "VOLUME", "Source": "blog_data"},
    ):
        yield Case("services", (*CONTAINER, "Mounts"), OWN_VOLUME, [{"Source": "/", "Target": "/data", **mount}])
    secret = {"SecretID": foreign_secret_id, "SecretName": "blog_pw", "File": {"Name": "pw"}}
    yield Case("services", (*CONTAINER, "Secrets"), [], [secret])
    yield Case("services", (*CONTAINER, "CapabilityAdd"), [], ["SYS_ADMIN"])
    yield Case("services", ("TaskTemplate", "Pyswarm", "Privileged"), False, True)
    for keys in (("Networks",), ("TaskTemplate", "Networks")):
        yield Case("services", keys, [{"Target": "shared"}], [{"Target": "blog_default"}])


class Speller:
    """Writes the requests of a case with their keys in random spellings."""

    def __init__(self, case: Case) -> None:
        self._case, self._rng = case, random.Random(1)

    def _key(self, key: str) -> str:
        twins = {"s": "sS\u017f", "k": "kK\u212a"}
        letters = (self._rng.choice(twins.get(letter, letter + letter.upper())) for letter in key.lower())
        return json.dumps(self._rng.choice([key, "".join(letters)]), ensure_ascii=self._rng.random() < 0.5)

    def _members(self, keys: tuple[str, ...], values: tuple[Any, ...], base: Json) -> str:
        """Returns the members of ``base``, with the field at ``keys`` repeated for each of the values."""
        key, inner = keys[0], keys[1:]
        members = [f"{self._key(name)}: {json.dumps(item)}" for name, item in base.items() if name != key]
        if inner:
            groups = self._rng.choice([[values], [(value,) for value in values]])
            texts = ["{" + self._members(inner, group, base.get(key, {})) + "}" for group in groups]
        else:
            texts = [json.dumps(value) for value in values]
        return ", ".join([*members, *(f"{self._key(key)}: {text}" for text in texts)])

    def body(self, *values: Any) -> bytes:
        return ("{" + self._members(self._case.keys, values, BODIES[self._case.kind]) + "}").encode()

    def forbidden(self) -> list[bytes]:
        """Returns bodies in which the forbidden value counts."""
        allowed, forbidden = self._case.allowed, self._case.forbidden
        bodies = [self.body(forbidden), self.body(allowed, forbidden), self.body(None, forbidden)]
        if isinstance(forbidden, str | bool):
            bodies.append(self.body(forbidden, None))
        return [*bodies, self.body(forbidden) + b"}" + self.body(allowed)]

    def allowed(self) -> list[bytes]:
        """Returns bodies that have the forbidden value, but in which the allowed value counts."""
        allowed, forbidden = self._case.allowed, self._case.forbidden
        return [
            self.body(forbidden, allowed),
            self.body(forbidden, None, allowed),
            self.body(allowed) + b"]" + self.body(forbidden),
            self.body(allowed)[:-1] + b', "Spec": ' + self.body(forbidden) + b"}",
        ]


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[StackWorld]:
    async with stack_world(tmp_path) as world:
        # Only the operator's own permissions shall stand in the way, and not the swarm's policy.
        swarm = (await world.admin("GET", "/swarm")).json
        spec = {**swarm["Spec"], "Pyswarm": {"Policy": {"Allowed": PERMISSIONS}}}
        assert (
            await world.admin("POST", f"/swarm/update?version={swarm['Version']['Index']}", spec)
        ).status == 200
        mounts = [{"Type": "volume", "Source": "blog_data", "Target": "/data"}]
        blog = {"Name": "blog_db", "TaskTemplate": {"ContainerSpec": {"Image": "a", "Mounts": mounts}}}
        assert (await world.deploy("blog", [blog])).status == 201
        yield world


def is_refusal(answer: Response) -> bool:
    """Returns whether a request has failed for lack of rights. What the operator may not see is not found."""
    return answer.status in (403, 404) or answer.json["message"] == "secret not found: blog_pw"


def stored_spec(world: StackWorld, kind: str) -> Any:
    """Returns the spec of the object that the cases create, or None if there is no such object."""
    return next((obj.spec for obj in getattr(world.store.view, kind).values() if obj.spec.name == "shop_x"), None)


async def created_spec(world: StackWorld, kind: str, body: bytes) -> Any:
    """Has the operator create an object, removes it again, and returns the spec that was stored."""
    answer = await world.operator("POST", f"/{kind}/create", body)
    assert answer.status == 201, (body, answer)
    spec = stored_spec(world, kind)
    assert (await world.admin("DELETE", f"/{kind}/shop_x")).status < 300
    return spec


async def test_no_spelling_creates_what_is_forbidden(world: StackWorld) -> None:
    for case in cases((await world.admin("GET", "/secrets/blog_pw")).json["ID"]):
        speller, path = Speller(case), f"/{case.kind}/create"
        for body in speller.forbidden():
            assert is_refusal(await world.operator("POST", path, body)), body
        twice = speller.body(case.allowed) + speller.body(case.forbidden)
        assert (await world.operator("POST", path, twice)).status == 400
        assert stored_spec(world, case.kind) is None
        expected = await created_spec(world, case.kind, speller.body(case.allowed))
        for body in speller.allowed():
            assert await created_spec(world, case.kind, body) == expected, body
    assert [path for method, path, _ in world.api.rig.engine.seen if method != "GET"] == []


async def test_no_spelling_updates_a_service_to_what_is_forbidden(world: StackWorld) -> None:
    assert (await world.operator("POST", "/services/create", BODIES["services"])).status == 201

    async def update(body: bytes) -> Response:
        version = world.store.view.services.find("shop_x").version.index
        return await world.operator("POST", f"/services/shop_x/update?version={version}", body)

    for case in cases((await world.admin("GET", "/secrets/blog_pw")).json["ID"]):
        if case.kind == "services":
            speller = Speller(case)
            assert (await update(speller.body(case.allowed))).status == 200
            expected = stored_spec(world, "services")
            for body in speller.forbidden():
                assert is_refusal(await update(body)), body
            assert stored_spec(world, "services") == expected
            for body in speller.allowed():
                assert (await update(body)).status == 200, body
                assert stored_spec(world, "services") == expected, body
