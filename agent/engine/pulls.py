"""Computes the timeouts of image pulls that make no progress. The caller passes in the time.

An engine downloads only a few layers at a time for all its pulls together. A pull that waits for its turn is as
silent as a pull whose registry is dead. The two cases are told apart by what the pull reported before, and by
whether other pulls make progress. Cancelling a waiting pull would lose its position in the queue and the layers
that it has downloaded.
"""

import json
from collections.abc import Mapping
from typing import Any

import msgspec


class PullTimeouts(msgspec.Struct, frozen=True):
    """The numbers of seconds without progress after which a pull is given up, for each phase of a pull."""

    #: The timeout for the registry's first answer.
    answer_s: float = 30.0
    #: The timeout during the download of a layer. Engines report each half megabyte, and several downloads may
    #: share a slow line.
    download_s: float = 120.0
    #: The timeout while the pull seems to wait for other pulls, as when the registry has answered but none of its
    #: layers is being downloaded. It counts from the last progress of any pull. The agent does not see the pulls
    #: that users start by hand.
    turn_s: float = 600.0


PULL_TIMEOUTS = PullTimeouts()


class Pull:
    """The progress that the engine has reported for one image pull."""

    def __init__(self, now_s: float) -> None:
        self.progress_at_s = now_s
        self.answered = False
        self._layers: dict[str, tuple[str, Any]] = {}

    @property
    def is_downloading(self) -> bool:
        """Whether a layer is being downloaded."""
        return any(status == "Downloading" for status, _ in self._layers.values())

    def record_progress(self, line: Mapping[str, Any], now_s: float) -> None:
        """Records a progress message of the pull. A message that repeats a layer's last state, as containerd's
        image store sends them, does not count as progress.
        """
        layer, layer_state = str(line.get("id") or ""), (str(line.get("status") or ""), line.get("progressDetail"))
        if not layer or self._layers.get(layer) != layer_state:
            self._layers[layer] = layer_state
            self.answered, self.progress_at_s = True, now_s


class PullDeadline(msgspec.Struct, frozen=True):
    """The time ``end_s`` at which an image pull is given up if it makes no further progress, and the ``reason`` to
    report then. ``is_queued`` means that the pull seems only to be queued in the engine, so the registry is not
    blamed.
    """

    end_s: float
    reason: str
    is_queued: bool = False


class Pulls:
    """Tracks the pulls that are under way on one engine, and computes their deadlines."""

    def __init__(self, timeouts: PullTimeouts) -> None:
        self._timeouts = timeouts
        self._under_way: list[Pull] = []
        self._ended_s = float("-inf")

    def begin(self, now_s: float) -> Pull:
        """Starts to track a new pull, and returns it."""
        pull = Pull(now_s)
        self._under_way.append(pull)
        return pull

    def end(self, pull: Pull, now_s: float) -> None:
        """Stops tracking a pull that has succeeded or failed. Its end counts as progress for the pulls that wait
        for their turn.
        """
        self._under_way.remove(pull)
        self._ended_s = now_s

    def deadline(self, pull: Pull, *, manifests_wait: bool) -> PullDeadline:
        """Returns the deadline at which ``pull`` is given up if it makes no further progress. ``manifests_wait``
        means that this engine queues the downloads of manifests as it does those of layers.
        """
        timeouts = self._timeouts
        if pull.is_downloading:
            reason = f"the registry has sent nothing for {timeouts.download_s:g} s"
            return PullDeadline(pull.progress_at_s + timeouts.download_s, reason)
        busy = any(other.answered for other in self._under_way if other is not pull)
        if not pull.answered and not (manifests_wait and busy):
            since_s = max(pull.progress_at_s, self._ended_s) if manifests_wait else pull.progress_at_s
            return PullDeadline(
                since_s + timeouts.answer_s, f"no answer from the registry for {timeouts.answer_s:g} s"
            )
        last_s = max(self._ended_s, *(other.progress_at_s for other in self._under_way))
        reason = f"the engine has downloaded nothing for {timeouts.turn_s:g} s"
        return PullDeadline(last_s + timeouts.turn_s, reason, is_queued=True)


def parse_progress(line: bytes) -> Mapping[str, Any]:
    """Parses a line of the engine's progress messages as JSON. The result is empty if the line is blank or not an
    object.
    """
    message = json.loads(line) if line.strip() else {}
    return message if isinstance(message, dict) else {}
