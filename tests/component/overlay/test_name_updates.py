"""When names follow the desired state."""

from support.vips import state
from support.virtual_clock import VirtualClock

from pyswarm.overlay.coordination.nameupdates import NameUpdates
from pyswarm.overlay.etcd.model import OverlayState
from pyswarm.overlay.state.applied import AppliedState
from pyswarm.overlay.state.desired import DesiredState
from pyswarm.overlay.state.order import UpdateOrder

TASKS = tuple(f"10.9.0.{number}" for number in range(2, 7))


class Parts(VirtualClock):
    """Stands for what is updated."""

    def __init__(self) -> None:
        super().__init__()
        self.named: list[OverlayState] = []

    async def make_entries(self, _state: OverlayState) -> None:
        """They exist."""

    async def apply(self, state: OverlayState, _away: object) -> None:
        self.named.append(state)

    async def catch_up(self) -> None:
        """No network is isolated."""

    def resync(self) -> None:
        """No pass fails."""

    def update(self, _state: OverlayState) -> None:
        """The answers are in order."""


async def test_names_follow_each_state_at_once_though_many_tasks_start() -> None:
    parts, desired = Parts(), DesiredState()
    updates = NameUpdates(
        desired=desired,
        order=UpdateOrder(),
        applied_state=AppliedState(lambda _fence, _asked: None),
        forwarding=parts,  # type: ignore[arg-type]
        isolation=parts,  # type: ignore[arg-type]
        vips=parts,  # type: ignore[arg-type]
        names=parts,  # type: ignore[arg-type]
    )
    await updates.start()
    try:
        for count in range(1, 6):
            desired.take(state(*TASKS[:count], ending=()))
            updates.wake()
            await parts.settle()
            assert parts.named[-1] is desired.state
    finally:
        await updates.stop()
