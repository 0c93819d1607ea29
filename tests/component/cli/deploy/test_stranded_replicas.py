"""Deployments beside a drained host, with the real client, gateway and leader on simulated hosts."""

from pathlib import Path

import pytest
from support.simulated.model import Model
from support.simulated.world import simulated_swarm

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("kind", ["compose", "stack"])
def test_a_deployment_ends_by_naming_the_replicas_that_have_no_node(tmp_path: Path, kind: str) -> None:
    with simulated_swarm(tmp_path, 1, Model()) as world:
        nodes = ["h1", "h2", "h3"]

        def deploy(release: str) -> str:
            # The update takes longer than `compose up` waits for a pending task.
            config = {
                "replicas": len(nodes),
                "placement": {"max_replicas_per_node": 1},
                "update_config": {"delay": "16s"},
            }
            worker = {"image": "web", "deploy": config}
            services = {"worker": worker, "web": worker | {"environment": {"RELEASE": release}}}
            if kind == "compose":
                world.write_project(services, {})
                command = "compose up -d --wait --pull never"
            else:
                command = (
                    f"stack deploy --detach=false --resolve-image never -c {world.write_stack(services, {})} shop"
                )
            outcome = world.pyswarm(*command.split())
            assert outcome.is_ok, outcome.output
            return outcome.output

        assert "for a node" not in deploy("1")
        assert world.pyswarm("node", "update", "--availability", "drain", nodes[-1]).is_ok
        world.wait(30)
        warnings = "".join(line for line in deploy("2").splitlines() if "for a node: no suitable node" in line)
        assert "_web." in warnings
        assert "_worker." in warnings
        running = [task for task in world.store.view.tasks.values() if task.is_serving]
        assert sum("RELEASE=2" in task.spec.container_spec.env for task in running) == len(nodes) - 1


def test_canaries_wait_and_are_promoted_beside_a_replica_that_has_no_node(tmp_path: Path) -> None:
    with simulated_swarm(tmp_path, 1, Model()) as world:
        config = {"replicas": 3, "placement": {"max_replicas_per_node": 1}, "labels": {"pyswarm.update.canary": 1}}

        def run(command: str) -> str:
            outcome = world.pyswarm(*command.split())
            assert outcome.is_ok, outcome.output
            return outcome.output

        def releases() -> list[str]:
            tasks = world.store.view.tasks.values()
            return sorted(task.spec.container_spec.env[0] for task in tasks if task.is_serving)

        world.write_project({"web": {"image": "web", "environment": {"R": "1"}, "deploy": config}}, {})
        run("compose up -d --wait --pull never")
        run("node update --availability drain h1")
        world.wait(30)
        assert "app_web.1 still waits for a node" in run("service update --env-add R=2 app_web")
        assert releases() == ["R=1", "R=2"]
        status = world.pyswarm("status").output
        assert "No suitable node" in status
        assert "undo the update" not in " ".join(status.split())
        assert "app_web.1 still waits for a node" in run("compose promote")
        assert releases() == ["R=2", "R=2"]
        serving = {task.id for task in world.store.view.tasks.values() if task.is_serving}
        assert "app_web.1 still waits for a node" in run("compose restart")
        assert not any(task.is_serving for task in world.store.view.tasks.values() if task.id in serving)
