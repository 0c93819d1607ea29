"""A short name that a stack declares never leads to another stack: from the real client to the resolver."""

from collections.abc import AsyncIterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from support.clients import docker
from support.compose_swarm import ComposeSwarm, compose_swarm

from pyswarm.common.compatibility.previous_release import NEW_FORMAT
from pyswarm.common.types.deployment import DeclaredNames
from pyswarm.manager.cluster.overlaymap.map import OverlayMap
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.tasks.deployments.declared_names import declare_names
from pyswarm.overlay.dns.answers import A, ClusterNames
from pyswarm.overlay.etcd.model import EndpointEntry

WEB = {"image": "web", "networks": ["default", "front"]}
DB = {"image": "db"}
UP = ("up", "-d", "--pull=never")


@pytest.fixture
async def swarm(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[ComposeSwarm]:
    """A swarm in which the stack ``blog`` has a ``db`` on the network ``front``."""
    async with compose_swarm(tmp_path, monkeypatch) as swarm:
        await swarm.pyswarm("network", "create", "-d", "overlay", "front")
        write(swarm, db={**DB, "networks": ["front"]})
        await swarm.pyswarm(*stack_deploy(swarm, "blog"))
        yield swarm


def write(swarm: ComposeSwarm, **services: Any) -> None:
    swarm.write(services, networks={"front": {"external": True}}, version="3.8")


def stack_deploy(swarm: ComposeSwarm, name: str = "app") -> tuple[str, ...]:
    return "stack", "deploy", "--prune", "--resolve-image=never", "-c", str(swarm.directory / "compose.yaml"), name


def resolved(swarm: ComposeSwarm, name: str = "db") -> str:
    """Returns the name of the service to which a name leads a task of ``app_web``, or "" for none."""
    overlay, web = OverlayMap(swarm.store), swarm.service("web")
    list(overlay.scan_all())
    state, networks = overlay.state, [attached.target for attached in web.spec.task_template.networks]
    state.endpoints[networks[0], "t"] = EndpointEntry("t", networks[0], "192.0.2.1", "", "", web.id, "app_web")
    answer = ClusterNames(state).answer(name.split("."), A, frozenset(networks), ["192.0.2.1"])
    addrs = answer.addrs if answer is not None else ()
    return "".join(s.name for s in state.services.values() if any(place.vip in addrs for place in s.networks))


async def test_a_service_that_is_not_deployed_keeps_its_name(swarm: ComposeSwarm) -> None:
    write(swarm, web=WEB, db=DB)
    await swarm.compose(*UP, "web")
    assert (resolved(swarm), resolved(swarm, "db.front"), resolved(swarm, "blog_db")) == ("", "blog_db", "blog_db")
    await swarm.compose(*UP)
    assert resolved(swarm) == "app_db"
    await swarm.pyswarm("service", "rm", "app_db")
    assert resolved(swarm) == ""


@pytest.mark.parametrize(
    ("of_worker", "of_postgres"),
    [
        ({}, {"container_name": "db"}),
        ({}, {"hostname": "db"}),
        ({}, {"networks": {"default": {"aliases": ["db"]}}}),
        ({"links": ["postgres:db"]}, {}),
    ],
)
async def test_a_service_that_is_not_deployed_keeps_its_other_names(
    swarm: ComposeSwarm, of_worker: dict[str, Any], of_postgres: dict[str, Any]
) -> None:
    write(swarm, web=WEB, worker=WEB | of_worker, postgres=DB | of_postgres)
    await swarm.compose(*UP, "web")
    assert resolved(swarm) == ""


async def test_a_removed_service_keeps_its_hostname(swarm: ComposeSwarm) -> None:
    write(swarm, web=WEB, postgres={**DB, "hostname": "db"})
    await docker(swarm.api.rig, *stack_deploy(swarm))
    await docker(swarm.api.rig, "service", "rm", "app_postgres")
    assert resolved(swarm) == ""


async def test_the_files_decide_even_if_no_service_changes(swarm: ComposeSwarm) -> None:
    write(swarm, web=WEB)
    await swarm.compose(*UP)
    assert resolved(swarm) == "blog_db"
    write(swarm, web=WEB, db={**DB, "profiles": ["local"]})
    await swarm.compose(*UP)
    assert resolved(swarm) == ""
    write(swarm, web=WEB, db=DB)
    await swarm.compose(*UP)
    write(swarm, web=WEB)
    await swarm.compose(*UP, "--remove-orphans")
    assert resolved(swarm) == "blog_db"


@pytest.mark.parametrize(("earlier", "expected"), [({}, "blog_db"), ({"db": DB}, "")])
async def test_a_rollback_returns_to_the_names_of_its_deployment(
    swarm: ComposeSwarm, earlier: dict[str, Any], expected: str
) -> None:
    write(swarm, web=WEB, **earlier)
    await swarm.compose("up", "--pull=never", "web")
    write(swarm, web=WEB, db=DB)
    await swarm.compose("up", "--pull=never")
    assert resolved(swarm) == "app_db"
    await swarm.compose("rollback")
    assert resolved(swarm) == expected


async def test_a_stack_of_dockers_client_keeps_the_name_of_a_removed_service(swarm: ComposeSwarm) -> None:
    write(swarm, web=WEB, db=DB)
    await docker(swarm.api.rig, *stack_deploy(swarm))
    await docker(swarm.api.rig, "service", "rm", "app_db")
    assert resolved(swarm) == ""
    write(swarm, web=WEB)
    await swarm.pyswarm(*stack_deploy(swarm))
    assert resolved(swarm) == "blog_db"
    await swarm.pyswarm("service", "rm", "app_web")
    assert [declared.id for declared in swarm.store.view.declared_names.values()] == ["blog"]


async def test_the_map_follows_the_names(swarm: ComposeSwarm) -> None:
    overlay = OverlayMap(swarm.store)
    list(overlay.scan_all())
    for names, expected in ((["DB", "a.test"], [("db",)]), ([], [])):
        with closing(swarm.store.watch()) as watch:
            await swarm.store.update(lambda tx, names=names: declare_names(tx, "a/b", names))
            overlay.follow(watch.drain())
        entries = [entry for entry in overlay.state.services.values() if entry.stack == "a/b"]
        assert [entry.declared_names for entry in entries] == expected
        assert not any(overlay.scan_all())


async def test_no_names_are_stored_for_a_manager_of_the_previous_release(swarm: ComposeSwarm) -> None:
    view = swarm.store.view
    tx = Transaction(view, view.services.find("blog_db").created_at, lambda number: number < NEW_FORMAT)
    declare_names(tx, "app", ["db"])
    assert not any(isinstance(new, DeclaredNames) for _, new in tx.changed("declared-names"))
