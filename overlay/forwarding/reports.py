"""Logs the problems of this host's networks and published ports, without repeating them at each reconciliation."""

from collections.abc import Iterable
from typing import Any

from pyswarm.common.runtime.failures import FAILURES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types.failures import FailedObject
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.forwarding.reconcile import NetworkOutcome
from pyswarm.overlay.types.network import LocalNetwork

log = get_logger("overlay")

_NETWORKS_PART, _MESH_PART = "overlay.networks", "overlay.published-ports"
_MESH = "published ports"  # the key of the mesh's problem, beside the networks' ids


class ProblemLog:
    """Logs the problems of this host's networks and published ports. It logs a problem once while its reason stays
    the same, and logs when a network or the published ports have recovered. Failures are also recorded for the
    status.
    """

    def __init__(self) -> None:
        self._reported: dict[str, str] = {}

    def forget(self, network_id: str) -> None:
        """Forgets the last logged problem of a network that this host has left."""
        self._reported.pop(network_id, None)

    def networks(self, networks: Iterable[LocalNetwork], outcome: NetworkOutcome) -> None:
        """Logs the repairs, new problems and recoveries that a reconciliation of these networks has found."""
        if outcome.repairs:
            log.warning("undid outside changes to the overlay", changes=outcome.repairs)
        if outcome.host_failure is not None:
            self._warn_once("", str(outcome.host_failure))
        for network in networks:
            failed_object = FailedObject("network", network.network_id)
            if (error := outcome.failures.get(network.network_id)) is not None:
                self._warn_once(network.network_id, str(error), network=network.name)
                record = FAILURES.note if isinstance(error, OverlayError) else FAILURES.report
                record(_NETWORKS_PART, error, failed_object)
                continue
            FAILURES.succeeded(_NETWORKS_PART, failed_object)
            if network.name in outcome.unknown:
                reason = "etcd does not list this network; its entries stay as they are"
                self._warn_once(network.network_id, reason, network=network.name)
            elif network.name in outcome.clamped:
                reason = "the network's MTU does not fit into packets between hosts; large packets will be lost"
                self._warn_once(network.network_id, reason, network=network.name)
            elif self._reported.pop(network.network_id, None) is not None:
                log.info("network has recovered", network=network.name)

    @property
    def mesh_trouble(self) -> str:
        """The reason why the last reconciliation of the routing mesh failed. It is empty after a success."""
        return self._reported.get(_MESH, "")

    def mesh_failed(self, error: OverlayError) -> None:
        """Logs why published ports do not match the desired state, unless that reason was the last to be
        logged.
        """
        self._warn_once(_MESH, str(error))
        FAILURES.note(_MESH_PART, error)

    def mesh_in_order(self, repairs: int) -> None:
        """Records that published ports match the desired state. Logs the number of ``repairs`` if there were any,
        and the recovery if they had failed before.
        """
        if repairs:
            log.warning("undid outside changes to published ports", changes=repairs)
        FAILURES.succeeded(_MESH_PART)
        if self._reported.pop(_MESH, None) is not None:
            log.info("published ports have recovered")

    def _warn_once(self, key: str, reason: str, **fields: Any) -> None:
        """Logs a warning, unless the last warning for ``key`` had the same reason."""
        if self._reported.get(key) != reason:
            self._reported[key] = reason
            log.warning("overlay differs from the desired state", reason=reason, **fields)
