"""Checks the addresses of a simulated swarm after each change of its store."""

from collections import Counter

from pyswarm.common.types import NodeState, TaskState
from pyswarm.manager.cluster.overlaymap.map import OverlayMap
from pyswarm.manager.consensus.state import Watch
from support.simulated.world import World


def watch_addresses(world: World, violations: list[str]) -> None:
    """Adds a line to ``violations`` from now on whenever hosts would not agree on the task behind an address, a
    task lacks its fixed address, or two tasks on connected hosts run with one address.
    """
    store = world.store

    def check(overlay: OverlayMap) -> None:
        endpoints = overlay.state.endpoints
        listed = Counter((endpoint.network_id, endpoint.addr) for endpoint in endpoints.values())
        violations.extend(f"{key} is listed twice" for key, count in listed.items() if count > 1)
        running: Counter[str] = Counter()
        for task in store.view.tasks.values():
            node = store.view.nodes.get(task.node_id)
            if node is None or node.status.state is NodeState.DOWN or task.status.state is not TaskState.RUNNING:
                continue
            for network_id, address in task.spec.fixed_addresses.items():
                # A host that returns needs a moment to stop its old task.
                running[address] += task.is_wanted
                endpoint = endpoints.get((network_id, task.id))
                if task.is_wanted and (endpoint is None or endpoint.addr != address):
                    violations.append(f"{task.name} is not reached at {address}")
        violations.extend(f"two tasks run at {address}" for address, count in running.items() if count > 1)

    async def follow(watch: Watch) -> None:
        overlay = OverlayMap(store)
        list(overlay.scan_all())
        async for batch in watch:
            overlay.follow((*batch, *watch.drain()))
            check(overlay)

    world.later(0, lambda: store.follow(follow))
