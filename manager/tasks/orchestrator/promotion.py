"""Carries out the promotion of a service's canaries."""

from pyswarm.common.types import Service
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.resources.allocator.endpoints import allocate_endpoint
from pyswarm.manager.resources.domains.closed_paths import update_closed_paths
from pyswarm.manager.tasks.orchestrator.transitions import promoted


def promote(tx: Transaction, service: Service) -> None:
    """Lets the service's update go on from its canaries, and releases what only the stable version had."""
    changed = allocate_endpoint(tx.view, promoted(service, tx.now))
    update_closed_paths(tx, service, changed)
    tx.update(changed)
