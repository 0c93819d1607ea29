"""The leader keeps the batches of a large stack for a short time, and only for their sender."""

import pytest

from pyswarm.common.errors import LimitReached, NotFound
from pyswarm.manager.control import stack_uploads
from pyswarm.manager.control.stack_uploads import IDLE_TIMEOUT_S, StackUploads
from pyswarm.proto.v1 import control_pb2 as pb


def batch(position: int, upload: str = "u", spec: bytes = b"") -> pb.StageStackRequest:
    parts = pb.CheckStackRequest(services=[spec or str(position).encode()])
    return pb.StageStackRequest(upload=upload, position=position, batch=parts)


def test_batches_come_back_once_and_in_their_order() -> None:
    uploads = StackUploads()
    for position in (1, 0, 1):
        uploads.add("ann", batch(position), 0)
    assert [parts.services[0] for parts in uploads.take("ann", "u", 2, 1)] == [b"0", b"1"]
    with pytest.raises(NotFound):
        uploads.take("ann", "u", 2, 1)


@pytest.mark.parametrize(("sender", "count", "now_s"), [("bob", 1, 0), ("ann", 2, 0), ("ann", 1, IDLE_TIMEOUT_S)])
def test_a_foreign_incomplete_or_abandoned_upload_is_not_checked(sender: str, count: int, now_s: float) -> None:
    uploads = StackUploads()
    uploads.add("ann", batch(0), 0)
    with pytest.raises(NotFound):
        uploads.take(sender, "u", count, now_s)


def test_each_sender_has_a_limit_of_their_own(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(stack_uploads, "MAX_STAGED_BYTES", 1_000_000)
    uploads, spec = StackUploads(), bytes(600_000)
    uploads.add("ann", batch(0, "first", spec), 0)
    with pytest.raises(LimitReached):
        uploads.add("ann", batch(0, "second", spec), 0)
    uploads.add("bob", batch(0, "first", spec), 0)
    assert len(uploads.take("ann", "first", 1, 0)) == 1
    uploads.add("ann", batch(0, "third", spec), 0)
