"""Timeouts for image pulls that make no progress. The caller passes in the time.

An engine downloads only a few layers at a time for all its pulls together. A pull that waits for its turn is as
silent as one whose registry is dead; the two are told apart by what the pull reported before, and by whether
others make progress. Ending a waiting pull would lose its position in the queue and the layers it has.
"""

import json
from collections.abc import Mapping
from typing import Any

import msgspec


class PullTimeouts(msgspec.Struct, frozen=True):
    """Seconds without any news after which a pull ends."""

    #: Until the registry answers at all.
    answer_s: float = 30.0
    #: Within the download of a layer. Engines report each half megabyte, and several downloads may share a slow
    #: line.
    download_s: float = 120.0
    #: While it waits for others, counted from the last news of any pull. Pulls that users start by hand are not
    #: seen.
    turn_s: float = 600.0


PULL_TIMEOUTS = PullTimeouts()


class Pull:
    """What an engine has reported of one pull."""

    def __init__(self, now_s: float) -> None:
        self.progress_at_s = now_s
        self.answered = False
        self._layers: dict[str, tuple[str, Any]] = {}

    @property
    def downloads(self) -> bool:
        """Whether a layer is being downloaded."""
        return any(status == "Downloading" for status, _ in self._layers.values())

    def told(self, line: Mapping[str, Any], now_s: float) -> None:
        """Takes a line of its progress. With containerd's store the same lines repeat, which is no news."""
        layer, said = str(line.get("id") or ""), (str(line.get("status") or ""), line.get("progressDetail"))
        if not layer or self._layers.get(layer) != said:
            self._layers[layer] = said
            self.answered, self.progress_at_s = True, now_s


class PullDeadline(msgspec.Struct, frozen=True):
    """``end_s`` is when a pull without any news until then is to be ended. ``waits``: no registry is at fault."""

    end_s: float
    reason: str
    waits: bool = False


class Pulls:
    """The pulls that are under way on one engine."""

    def __init__(self, timeouts: PullTimeouts) -> None:
        self._timeouts = timeouts
        self._under_way: list[Pull] = []
        self._ended_s = float("-inf")

    def begin(self, now_s: float) -> Pull:
        """Adds a pull."""
        pull = Pull(now_s)
        self._under_way.append(pull)
        return pull

    def end(self, pull: Pull, now_s: float) -> None:
        """Removes a pull that succeeded or failed, which lets others have their turn."""
        self._under_way.remove(pull)
        self._ended_s = now_s

    def silence(self, pull: Pull, *, manifests_wait: bool) -> PullDeadline:
        """When to end ``pull`` if there is no more news. ``manifests_wait``: in this engine manifests wait for
        their turn as layers do."""
        timeouts = self._timeouts
        if pull.downloads:
            reason = f"the registry has sent nothing for {timeouts.download_s:g} s"
            return PullDeadline(pull.progress_at_s + timeouts.download_s, reason)
        busy = any(other.answered for other in self._under_way if other is not pull)
        if not pull.answered and not (manifests_wait and busy):
            since_s = max(pull.progress_at_s, self._ended_s) if manifests_wait else pull.progress_at_s
            return PullDeadline(
                since_s + timeouts.answer_s, f"no answer from the registry for {timeouts.answer_s:g} s"
            )
        last_s = max(self._ended_s, *(each.progress_at_s for each in self._under_way))
        reason = f"the engine has downloaded nothing for {timeouts.turn_s:g} s"
        return PullDeadline(last_s + timeouts.turn_s, reason, waits=True)


def parsed(line: bytes) -> Mapping[str, Any]:
    """Parses a line of an engine's progress; empty if it has no content."""
    told = json.loads(line) if line.strip() else {}
    return told if isinstance(told, dict) else {}
