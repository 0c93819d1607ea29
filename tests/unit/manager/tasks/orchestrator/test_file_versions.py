"""Versions of secrets and configs: their names, what specs have of them, and what the store refuses."""

import pytest
from msgspec.structs import replace
from support.state_objects import add
from support.store import local_store
from support.virtual_clock import VirtualClock

from pyswarm.common.docker.secret_versions import file_of, number_of, split_name, version_id, versioned
from pyswarm.common.errors import PyswarmError
from pyswarm.common.types import (
    Config,
    ConfigReference,
    ConfigSpec,
    ContainerSpec,
    FileTarget,
    LeftBy,
    Secret,
    SecretReference,
    SecretSpec,
    Service,
    ServiceSpec,
    TaskSpec,
)
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.monitoring.events.changes import event_for_change
from pyswarm.manager.resources.fileversions import following
from pyswarm.manager.tasks.orchestrator.change_kinds import ChangeKind, last_change


def template(*secrets: tuple[str, str], config: str = "c") -> TaskSpec:
    """A task's spec with these secrets (name and id of the version), and the config ``conf``."""
    return TaskSpec(
        container_spec=ContainerSpec(
            image="busybox",
            secrets=tuple(
                SecretReference(file=FileTarget(name=name), secret_id=version, secret_name=name)
                for name, version in secrets
            ),
            configs=(ConfigReference(file=FileTarget(name="conf"), config_id=config, config_name="conf"),),
        )
    )


def service(present: TaskSpec, previous: TaskSpec | None = None) -> Service:
    return Service(
        id="web",
        spec=ServiceSpec(name="web", task_template=present),
        previous_spec=ServiceSpec(name="web", task_template=previous) if previous is not None else None,
    )


@pytest.mark.parametrize(
    ("name", "parts"),
    [
        ("tok", ("tok", 0)),
        ("tok@1", ("tok", 1)),
        ("tok@12", ("tok", 12)),
        ("tok@", ("tok@", 0)),
        ("tok@0", ("tok@0", 0)),
        ("tok@02", ("tok@02", 0)),
        ("tok@-1", ("tok@-1", 0)),
        ("tok@1@2", ("tok@1@2", 0)),
        ("tok@1_0", ("tok@1_0", 0)),
        ("tok@" + "9" * 5000, ("tok@" + "9" * 5000, 0)),
    ],
)
def test_a_name_can_stand_for_one_version(name: str, parts: tuple[str, int]) -> None:
    assert split_name(name) == parts
    if parts[1]:
        assert versioned(*parts) == name


def test_the_first_version_has_the_id_of_the_secret() -> None:
    assert [version_id("abc", number) for number in (1, 2, 10)] == ["abc", "abc.2", "abc.10"]
    for number in (1, 2, 10):
        found = version_id("abc", number)
        assert (file_of(found), number_of(found)) == ("abc", number)


def test_only_what_follows_gets_other_versions() -> None:
    given = template(("tok", "s"), ("key@2", "k.2"))
    assert following.followed(given) == {("secret", "s"): "s", ("config", "c"): "c"}
    newer = {("secret", "s"): "s.3", ("secret", "k"): "k.4", ("config", "c"): "c.2"}
    assert following.with_versions(given, newer) == template(("tok", "s.3"), ("key@2", "k.2"), config="c.2")
    assert following.with_versions(given, {("secret", "s"): "s", ("secret", "x"): "x.2"}) is given


def test_an_update_that_brings_only_versions_is_recognised() -> None:
    before, after = template(("tok", "s")), template(("tok", "s.2"))
    assert last_change(service(after, before)) is ChangeKind.ROTATION
    for other in (
        service(after),
        service(after, after),
        service(replace(after, force_update=1), before),
        service(template(("tok", "s.2"), ("key", "k")), before),
    ):
        assert last_change(other) is not ChangeKind.ROTATION


async def stored(*objects: Secret | Config | Service) -> Store:
    store, _ = local_store(VirtualClock())
    await add(store, *objects)
    return store


FIRST = Secret(id="s", spec=SecretSpec(name="tok", data=b"one"))
SECOND = Secret(id="s.2", number=2, spec=SecretSpec(name="tok@2", data=b"two"))


async def test_the_store_keeps_versions_that_are_needed() -> None:
    conf = Config(id="c", spec=ConfigSpec(name="conf", data=b"x"))
    store = await stored(FIRST, SECOND, conf, service(template(("tok", "s.2"))))
    store.validate()

    async def refused(change: object) -> str:
        with pytest.raises(PyswarmError) as caught:
            await store.update(change)  # type: ignore[arg-type]
        return str(caught.value)

    def emptied(tx: Transaction, number: int) -> None:
        tx.update(replace(tx.view.secrets.find("s"), number=number, spec=SecretSpec(name="tok")))

    await refused(lambda tx: tx.delete(SECOND))
    await refused(lambda tx: tx.delete(FIRST))
    await store.update(lambda tx: emptied(tx, 0))
    assert [version.number for version in store.view.secrets.versions("s")] == [2]
    assert store.view.secrets.find("s").id == "s", "it still has the secret's id"
    store.validate()
    web = store.view.services.find("web")
    first = replace(web, spec=replace(web.spec, task_template=template(("tok", "s"))))
    await refused(lambda tx: tx.update(first))


async def test_a_version_needs_its_secret() -> None:
    store = await stored(FIRST)
    await store.update(lambda tx: tx.delete(FIRST))
    with pytest.raises(PyswarmError):
        await add(store, SECOND)


def test_a_new_version_is_an_update_of_the_secret() -> None:
    event = event_for_change(None, SECOND, 0)
    assert event is not None
    assert (event.id, event.action, event.attributes) == ("s", "update", {"name": "tok"})
    assert event_for_change(SECOND, None, 0) is None
    assert event_for_change(SECOND, replace(SECOND, left=(LeftBy(service="web"),)), 0) is None
    emptied = replace(FIRST, number=0, spec=SecretSpec(name="tok"))
    assert event_for_change(FIRST, emptied, 0) is None
    removed = event_for_change(emptied, None, 0)
    assert removed is not None
    assert (removed.id, removed.action, removed.attributes) == ("s", "remove", {"name": "tok"})
