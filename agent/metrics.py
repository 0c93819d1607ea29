"""The agent's metrics."""

from collections.abc import Callable, Iterable
from functools import partial

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

from pyswarm.common.runtime.metric_labels import PublicLabel
from pyswarm.common.types import TaskState

_CALL_BUCKETS = (0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)


class AgentMetrics:
    """The agent's Prometheus metrics, which are registered with ``collectors``."""

    def __init__(self, collectors: CollectorRegistry) -> None:
        self.tasks = Gauge(
            "pyswarm_agent_tasks", "Tasks on this node by state.", [PublicLabel("state")], registry=collectors
        )
        self.session_connected = Gauge(
            "pyswarm_agent_session_connected",
            "1 while this node has a session with the leader.",
            registry=collectors,
        )
        self.engine_up = Gauge("pyswarm_agent_engine_up", "1 while the engine answers.", registry=collectors)
        self.container_starts = Counter(
            "pyswarm_agent_container_starts", "Containers started.", registry=collectors
        )
        self.engine_call_seconds = Histogram(
            "pyswarm_agent_engine_call_seconds",
            "Time until the engine answered.",
            [PublicLabel("call")],
            buckets=_CALL_BUCKETS,
            registry=collectors,
        )

        self._collectors = collectors

    def close(self) -> None:
        """Unregisters the metrics, so that a new agent in this process can register its own when the host joins a
        swarm again.
        """
        for collector in (
            self.tasks,
            self.session_connected,
            self.engine_up,
            self.container_starts,
            self.engine_call_seconds,
        ):
            self._collectors.unregister(collector)

    def observe_call(self, name: str, seconds: float) -> None:
        """Records the duration of a call to the engine."""
        self.engine_call_seconds.labels(name).observe(seconds)

    def count_tasks(self, states: Callable[[], Iterable[TaskState]]) -> None:
        """Makes the gauge of tasks by state count the states that ``states`` returns.

        ``states`` is called only when somebody reads the metrics, possibly in another thread. The gauge is not
        updated at each change, because there is one every few milliseconds while many tasks start.
        """
        for state in TaskState:
            self.tasks.labels(state.value).set_function(partial(_count, states, state))


def _count(states: Callable[[], Iterable[TaskState]], wanted: TaskState) -> int:
    return sum(state is wanted for state in states())
