"""Says on which node clients expect the ports of the services that the swarm has taken over from Docker Compose.
Pure.

A port on 127.0.0.1 or another single address, a port of mode ``host``, and ``network_mode: host`` answer only on
the host of the task. A label names that node, the port host. The managers usually keep the service there, but the
service's volumes and constraints come first (``manager/tasks/scheduler/port_hosts.py``).
"""

from pyswarm.cli.deploy.storage.placement.facts import PlacementFacts


def port_hosts(facts: PlacementFacts) -> dict[str, str]:
    """Returns, by service name, the ID of each service's port host.

    That concerns only the services of a project that was taken over from Docker Compose which have a single task,
    and ports that answer only on that task's host. All others are left out.
    """
    project_node_id = _port_host_of_project(facts)
    node_ids = {}
    for name, service in facts.wanted.items():
        if not service.has_host_ports:
            continue
        deployed = facts.deployed.get(name)
        if deployed is not None and deployed.port_host_id in facts.members:
            # A failover may have changed it.
            node_ids[name] = deployed.port_host_id
        # A service that runs without a port host must not begin to wait for a node that is away.
        elif project_node_id and (deployed is None or facts.members[project_node_id].takes_tasks):
            node_ids[name] = project_node_id
    return node_ids


def _port_host_of_project(facts: PlacementFacts) -> str:
    """Returns the ID of the node on which a deployed service of the project stays for its ports, or else of the
    node on which Docker Compose ran the project.

    Only nodes that are still in the swarm count. The result is empty if there is none.
    """
    candidates = [facts.deployed[name].port_host_id for name in sorted(facts.deployed)] + [facts.server_id]
    return next((node_id for node_id in candidates if node_id in facts.members), "")
