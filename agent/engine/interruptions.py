"""Finds out whether a container ended by itself.

The exit code does not tell, because most servers exit with 0 on SIGTERM. There are two other sources:

- The engine emits a ``kill`` event for each signal that it sends, and keeps its last 256 events in memory.
- An engine without live-restore stops all containers when it shuts down, and its events are lost with it. So a
  container whose events are gone counts as stopped by the engine if it ended before the engine's last start, or if
  the time of that start is unknown. This does not apply if live-restore is known to have been enabled.

The engine's flag ``OOMKilled`` does not tell either whether the lack of memory has ended a container, because the
flag stays set after the kill of a child process. The time of the engine's last ``oom`` event does tell.
"""

import json
import signal
import time
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import Any

from pyswarm.agent.engine.client import EngineClient, EngineRefusal

#: Programs usually keep running after these signals, and for example reload their configuration or reopen their
#: logs.
_NOT_FOR_STOPPING = (signal.SIGHUP, signal.SIGUSR1, signal.SIGUSR2, signal.SIGWINCH, signal.SIGCONT)
ENGINE_STOPPED = "the container ended when the engine or its host stopped"
#: An exit within this time after the kill of a process for lack of memory counts as the result of that kill. A
#: script or a supervisor often ends with its child.
OOM_EXIT_S = 5.0
_KILLED_CODE = 128 + signal.SIGKILL


def stop_signal_in(events: Iterable[Mapping[str, Any]], stop_signal: str) -> str:
    """Returns the number of the first signal in a container's ``kill`` events that counts as a request to stop, or
    an empty string if there was none.

    Every signal counts, except those in ``_NOT_FOR_STOPPING``, such as SIGHUP. ``stop_signal``, the container's
    configured stop signal as a name or a number, always counts.
    """
    own = stop_signal.upper().removeprefix("SIG")
    harmless = {str(s.value) for s in _NOT_FOR_STOPPING if own not in (s.name.removeprefix("SIG"), str(s.value))}
    sent = (str(event["Actor"]["Attributes"].get("signal", "")) for event in events if event["Action"] == "kill")
    return next((number for number in sent if number not in harmless), "")


def has_outlived_oom(events: Sequence[Mapping[str, Any]], exit_code: int) -> bool:
    """Returns whether a container with the flag ``OOMKilled`` has ended for another reason. ``events`` are its
    events from ``OOM_EXIT_S`` before its end on. If the engine has lost them, the exit code decides.
    """
    actions = {event["Action"] for event in events}
    return "oom" not in actions and ("die" in actions or exit_code != _KILLED_CODE)


class Interruptions:
    """Finds out whether a signal or the engine's shutdown stopped a container, or the container ended by
    itself.
    """

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        #: The engine's setting as it was last reported.
        self.live_restore = False
        self._stopped_with_live_restore = False

    def engine_lost(self) -> None:
        """Records whether live-restore was enabled when the engine became unreachable, because the engine may come
        back with another setting.
        """
        self._stopped_with_live_restore = self.live_restore

    async def of(self, shown: Mapping[str, Any]) -> str:
        """Returns a message that says what stopped an exited container, given its inspection: a signal or the
        engine's shutdown. The message is empty if the engine shows no sign of either, as when the container ended
        by itself.
        """
        state = shown["State"]
        events = await self._events(shown["Id"], _seconds(state["StartedAt"]))
        if number := stop_signal_in(events, shown["Config"].get("StopSignal") or ""):
            return f"the container was stopped with signal {number}, by a user or by an engine that shut down"
        if self._stopped_with_live_restore or any(event["Action"] == "die" for event in events):
            return ""
        # Either the engine was restarted since, or newer events have displaced those of the container.
        started_s = await self._engine_started_s()
        return ENGINE_STOPPED if started_s is None or started_s > _seconds(state["FinishedAt"]) else ""

    async def has_outlived_oom(self, shown: Mapping[str, Any]) -> bool:
        """Returns whether an exited container with the flag ``OOMKilled`` has ended for another reason, given its
        inspection.
        """
        state = shown["State"]
        events = await self._events(shown["Id"], _seconds(state["FinishedAt"]) - OOM_EXIT_S)
        return has_outlived_oom(events, state["ExitCode"])

    async def _events(self, container_id: str, since_s: float) -> list[Any]:
        """Returns a container's ``kill``, ``oom`` and ``die`` events since ``since_s``, as far as the engine still
        has them.
        """
        now_s = time.time()
        query = {
            "filters": json.dumps({"container": [container_id], "event": ["kill", "oom", "die"]}),
            "since": f"{max(min(since_s, now_s), 1.0):.6f}",
            "until": f"{now_s:.6f}",
        }
        client = self._client
        async with client.call("container_events"), client.docker._query("events", params=query) as response:
            return [json.loads(line) for line in (await response.read()).splitlines()]

    async def _engine_started_s(self) -> float | None:
        """Returns when the engine last started with no container running; None if that is not known.

        The API has no such time, but the engine creates its default network at each such start.
        """
        try:
            async with self._client.call("network_inspect"):
                network: Any = await self._client.docker._query_json("networks/bridge")
        except EngineRefusal:
            return None  # the engine runs with "bridge": "none"
        return _seconds(network["Created"])


def _seconds(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()
