"""Who gets a wildcard or a name below one, and what stays protected."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from support.own_certificates import own_certificate
from support.stack_world import StackWorld, file_spec, labels, stack_world

ALL = "*.a.test"


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[StackWorld]:
    async with stack_world(tmp_path) as running:
        yield running


async def create(world: StackWorld, name: str, domain: str, by: str = "admin", **options: str) -> str:
    """Returns the error or the warnings. The service's stack is what comes before ``_`` in its name."""
    given = {"pyswarm.domain": domain} | {f"pyswarm.domain.{key}": value for key, value in options.items()}
    template = {"ContainerSpec": {"Image": "busybox"}}
    spec = {"Name": name, "Labels": labels(name.partition("_")[0]) | given, "TaskTemplate": template}
    answer = (await getattr(world, by)("POST", "/services/create", spec)).json
    return str(answer.get("message") or "".join(answer.get("Warnings") or ()))


async def grant(world: StackWorld, *patterns: str) -> None:
    assert (await world.api.pyswarm("user", "update", "ann", *(f"--domain={each}" for each in patterns)))[0] == 0


async def closed(world: StackWorld) -> list[str]:
    listed = (await world.admin("GET", "/pyswarm/domains")).json
    return [each["Name"] + each["Path"] for each in listed if each["State"] == "closed"]


async def test_a_wildcard_has_one_service_and_is_no_target_of_a_redirect(world: StackWorld) -> None:
    assert await create(world, "web", "*.A.test.") == ""
    assert "already in use" in await create(world, "other", ALL)
    assert "put a name before the wildcard" in await create(world, "other", "*.b.test", redirect="b.test")


async def test_an_own_certificate_must_be_for_the_wildcard(world: StackWorld) -> None:
    for name, covered in (("one", "x.a.test"), ("all", ALL)):
        await world.admin("POST", "/secrets/create", file_spec(name, name, own_certificate(covered).decode()))
    assert await create(world, "web", ALL, certificate="one") == (
        "secret one has a certificate for x.a.test, not for *.a.test"
    )
    assert await create(world, "web", ALL, certificate="all") == ""


async def test_a_wildcard_needs_its_grant_and_shares_no_name_with_another_stack(world: StackWorld) -> None:
    await grant(world, "a.test", "x.a.test")
    assert '--domain "*.a.test"' in await create(world, "shop_web", ALL, "operator")
    await grant(world, ALL)
    await create(world, "blog_api", "x.a.test/api")
    assert "would share a name" in await create(world, "shop_web", ALL, "operator")
    await create(world, "blog_web", "x.a.test")
    assert await create(world, "shop_web", ALL, "operator") == ""
    assert await create(world, "shop_y", "y.a.test", "operator") == ""


async def test_a_name_below_another_stacks_wildcard_needs_a_grant_of_its_own(world: StackWorld) -> None:
    await create(world, "blog_web", ALL)
    await grant(world, ALL)
    assert "a wildcard outside the stack shop" in await create(world, "shop_web", "x.a.test/login", "operator")
    assert "in use outside" in await create(world, "shop_web", f"{ALL}/login", "operator")
    await grant(world, "x.a.test")
    assert await create(world, "shop_web", "x.a.test", "operator") == ""


@pytest.mark.parametrize("domain", ["x.a.test", "x.a.test/admin", f"{ALL}/admin"])
async def test_what_was_protected_does_not_fall_to_the_wildcard(world: StackWorld, domain: str) -> None:
    await create(world, "web", ALL)
    await create(world, "adm", domain, allow="192.0.2.1")
    assert "get 403" in (await world.admin("DELETE", "/services/adm")).text
    await create(world, "other", "b.test")
    assert await closed(world) == [domain]
    assert (await world.api.pyswarm("domain", "release", domain))[0] == 0
    await create(world, "adm", domain, allow="192.0.2.1")
    for name in ("adm", "web"):
        await world.admin("DELETE", f"/services/{name}")
    assert await closed(world) == []


async def test_an_exact_name_that_takes_a_protected_path_is_warned_of(world: StackWorld) -> None:
    await create(world, "adm", f"{ALL}/admin", allow="192.0.2.1")
    assert await create(world, "api", "y.a.test/api") == ""
    assert "x.a.test/admin go to service web, which serves them without" in await create(world, "web", "x.a.test")
