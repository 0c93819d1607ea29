"""The engine's raw events become the events that the agent needs."""

from pyswarm.agent.engine import EngineEvent
from pyswarm.agent.engine.api import VOLUME_REMOVED
from pyswarm.agent.engine.docker import _event_of


def test_the_removal_of_a_volume_names_the_volume() -> None:
    raw = {"Type": "volume", "Action": "destroy", "Actor": {"ID": "uploads", "Attributes": {"driver": "local"}}}
    assert _event_of(raw) == EngineEvent("", VOLUME_REMOVED, volume_name="uploads")
    assert _event_of({**raw, "Action": "create"}) is None
