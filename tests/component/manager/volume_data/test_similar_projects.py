"""On a simulated swarm: the projects ``shop`` and ``shop_old`` do not get each other's data."""

import pytest
from msgspec.structs import replace
from support.simulated.world import World

from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.types import Service, ServiceSpec
from pyswarm.common.types.volume import ForeignUse
from pyswarm.manager.resources.volume_records import VolumeIndex
from pyswarm.manager.resources.volume_records.groups import next_task
from pyswarm.manager.resources.volume_records.moved_out import is_used_by_compose
from pyswarm.manager.resources.volume_records.start_gate import StartGate
from pyswarm.manager.volume_data.projects.data import volumes_of

DATA = "/srv/shop/data"
PROJECTS = ("shop", "shop_old")


def compose(world: World, project: str, *arguments: str) -> None:
    outcome = world.pyswarm("compose", "-p", project, *arguments)
    assert outcome.is_ok, outcome.output
    world.wait(5)


def up(world: World, project: str) -> None:
    """Deploys a service that writes to ``DATA``, and whose full name is ``shop_old_db`` in either project."""
    service = {"image": "db:1", "pull_policy": "never", "volumes": [f"{DATA}:/data"]}
    world.write_project({"shop_old_db".removeprefix(f"{project}_"): service}, {})
    compose(world, project, "up", "-d")


@pytest.mark.parametrize("is_down", [False, True])
@pytest.mark.parametrize("owner", PROJECTS)
def test_only_its_own_project_is_led_to_a_path(world: World, owner: str, is_down: bool) -> None:
    up(world, owner)
    deployed = world.store.view.services.find("shop_old_db")
    if is_down:
        compose(world, owner, "down")
    for project in PROJECTS:
        # The service has no replicas, so that the swarm does not place a task and give it a claim.
        labels = {PROJECT_LABEL: project, STACK_LABEL: project}
        mode = replace(deployed.spec.mode, replicated=replace(deployed.spec.mode.replicated, replicas=0))
        spec = ServiceSpec(name=f"{project}_new", labels=labels, mode=mode)
        service = Service(id=project, spec=spec)
        world.run(world.store.update(lambda tx, service=service: tx.create(service)))
        task = replace(next_task(deployed, 1), service_id=project, service_name=spec.name, service_labels=labels)
        view = world.store.view
        (record,) = view.volumes.values()
        elsewhere = next(node.id for node in view.nodes.values() if node.id != record.node_id)
        node_ids = VolumeIndex([record], view.services.values()).nodes_for(task)
        assert node_ids == ({record.node_id} if project == owner else None)
        assert bool(StartGate(view).refusal(task, elsewhere)) == (project == owner)


@pytest.mark.parametrize("owner", PROJECTS)
def test_only_its_own_project_backs_up_a_path_or_takes_it_out_of_the_swarm(world: World, owner: str) -> None:
    up(world, owner)
    compose(world, owner, "down", "-v")
    view = world.store.view
    (record,) = view.volumes.values()
    for project in PROJECTS:
        assert volumes_of(view, project) == ([record] if project == owner else [])
        uses = {DATA: ForeignUse(compose_projects=(project,))}
        assert is_used_by_compose(record, uses, view.services.get) == (project == owner)
