"""Keeps the parts of stacks that are too large for one request, until their check asks for them.

The parts are only in the leader's memory. So a client has to upload them again after an election.
"""

from dataclasses import dataclass, field

from pyswarm.common.errors import LimitReached, NotFound
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.values.sizes import human_bytes
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.proto.v1 import control_pb2 as pb

#: The limit for all uploads of one user. The largest stack has 128 MiB of secrets and configs, and specs of
#: 16,000,000 characters.
MAX_STAGED_BYTES = 256 * 1024 * 1024
#: The limit for the uploads of all users together.
MAX_TOTAL_BYTES = 2 * MAX_STAGED_BYTES
#: How long an upload is kept after its last batch.
IDLE_TIMEOUT_S = 120.0
#: What a batch counts at least, which limits the number of batches too.
_MIN_BATCH_BYTES = 64 * 1024
_EXPIRY_INTERVAL_S = 1.0


@dataclass
class _Upload:
    touched_s: float = 0.0
    #: The batches by their position. A repeated request replaces its batch.
    batches: dict[int, pb.CheckStackRequest] = field(default_factory=dict)
    size_bytes: int = 0


class StackUploads:
    """The uploads in progress. Each belongs to its ``sender``, and no other sender can read or change it."""

    def __init__(self) -> None:
        self._uploads: dict[tuple[str, str], _Upload] = {}

    def add(self, sender: str, request: pb.StageStackRequest, now_s: float) -> None:
        """Keeps a batch. Raises LimitReached, and forgets the upload, if too much is staged."""
        upload = self._uploads.setdefault((sender, request.upload), _Upload())
        upload.touched_s = now_s
        upload.batches[request.position] = request.batch
        upload.size_bytes += max(request.ByteSize(), _MIN_BATCH_BYTES)
        staged_bytes = sum(other.size_bytes for (owner, _), other in self._uploads.items() if owner == sender)
        if staged_bytes > MAX_STAGED_BYTES:
            del self._uploads[sender, request.upload]
            raise LimitReached(
                f"more than {human_bytes(MAX_STAGED_BYTES)} of your stacks are waiting for their check: "
                "try again in a few minutes"
            )
        if sum(other.size_bytes for other in self._uploads.values()) > MAX_TOTAL_BYTES:
            del self._uploads[sender, request.upload]
            raise LimitReached("too many large stacks are waiting for their check: try again in a few minutes")

    def take(self, sender: str, upload_id: str, count: int) -> list[pb.CheckStackRequest]:
        """Returns the ``count`` batches of an upload in their order, and forgets the upload. Raises NotFound if a
        batch is missing, as after an election.
        """
        batches = self._uploads.pop((sender, upload_id), _Upload()).batches
        if any(position not in batches for position in range(count)):
            raise NotFound("the leader has lost the stack's parts before it could check them: try again")
        return [batches[position] for position in range(count)]

    async def expire(self, raft: RaftLeadership, clock: Clock) -> None:
        """Forgets each upload once it is idle, and all uploads once this manager's term as the leader has ended.
        Returns when no upload is left.
        """
        term = raft.term
        while self._uploads and raft.is_leader and raft.term == term:
            await clock.sleep(_EXPIRY_INTERVAL_S)
            self._forget_idle(clock.monotonic())
        self._uploads.clear()

    def _forget_idle(self, now_s: float) -> None:
        self._uploads = {
            key: upload for key, upload in self._uploads.items() if now_s - upload.touched_s < IDLE_TIMEOUT_S
        }
