"""The leader's loop that replaces the swarm's root certificate step by step. The module ``rotation`` computes each
step, and this loop writes the step to the replicated store.
"""

from collections.abc import Callable

from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.join_token import new_join_token
from pyswarm.common.types import Cluster, JoinTokens
from pyswarm.manager.ca.rotation import next_step
from pyswarm.manager.consensus.state import Store, Transaction

log = get_logger("ca")

POLL_INTERVAL_S = 0.5
#: How long the rotation waits for a manager to be healthy again after it has reported a stage. A manager that does
#: not recover must not block the rotation for ever.
STEP_TIMEOUT_S = 60.0


class RootReplacement:
    """The leader's loop that advances a rotation of the root certificate through its three stages: all nodes trust
    the new root, get certificates from it, and stop trusting the old root.

    ``is_reachable`` tells whether the leader is connected to a manager, and ``etcd_healthy_at_s`` when that
    manager's etcd member was last found healthy.
    """

    def __init__(
        self,
        store: Store,
        self_id: str,
        clock: Clock,
        *,
        is_reachable: Callable[[str], bool],
        etcd_healthy_at_s: Callable[[str], float],
    ) -> None:
        self._store = store
        self._self_id = self_id
        self._clock = clock
        self._is_reachable = is_reachable
        self._etcd_healthy_at_s = etcd_healthy_at_s
        #: When each manager was first seen to have done what the present stage asks for.
        self._followed_at_s: dict[str, float] = {}
        self._stage: tuple[str, bytes] | None = None

    async def run(self) -> None:
        """Polls for a root rotation in progress and takes its steps as they become possible, until cancelled."""
        while True:
            while await self._step():
                pass
            await self._clock.sleep(POLL_INTERVAL_S)

    async def _step(self) -> bool:
        """Writes the next step of the root certificate's rotation to the replicated store, if a step is possible
        now. Returns whether a step was written.

        A step tells one more manager to enter the current stage, begins the next stage, or ends the rotation.
        """
        before = self._store.view.cluster
        if before is None or before.root_rotation is None:
            return False
        root = before.root_rotation.new_cert
        if self._stage != (before.root_rotation.stage, root):
            self._stage = before.root_rotation.stage, root
            self._followed_at_s.clear()
        tokens = JoinTokens(worker=new_join_token(root), manager=new_join_token(root))

        def build(tx: Transaction) -> Cluster | None:
            cluster = tx.view.cluster
            if cluster is None:
                return None
            after = next_step(cluster, tx.view.nodes.values(), self._self_id, self._is_ready, tokens, tx.now)
            if after is not None:
                tx.update(after)
            return after

        after = await self._store.update(build, reason="root certificate")
        if after is None:
            return False
        stage = after.root_rotation.stage if after.root_rotation is not None else None
        if stage is not before.root_rotation.stage:
            log.info("replacing the root certificate", stage=stage or "done")
        return True

    def _is_ready(self, node_id: str) -> bool:
        """Returns whether a manager that has completed the current stage of the root certificate's rotation is
        reachable, and its etcd member, if it has one, is healthy again. Also returns True once the manager was
        waited for longer than ``STEP_TIMEOUT_S``.

        Health checks from before the first call for this manager and stage do not count, because the manager's
        etcd may not have restarted by then.
        """
        now_s = self._clock.monotonic()
        since_s = self._followed_at_s.setdefault(node_id, now_s)
        works = self._is_reachable(node_id) and self._etcd_healthy_at_s(node_id) > since_s
        return works or now_s - since_s > STEP_TIMEOUT_S
