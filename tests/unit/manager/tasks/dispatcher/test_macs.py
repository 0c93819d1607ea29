"""Which of the MAC addresses that agents report become those of their tasks."""

import pytest
from msgspec.structs import replace
from support.agents import a_network, a_task

from pyswarm.common.types import TaskState, TaskStatus
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.tasks.dispatcher.macs import networks_with

APP, BACK = a_network(), a_network("back", 4098, "10.77.2.0/24")
MINE = a_task("n1", networks=[(APP, 5), (BACK, 6)])
OTHER = replace(a_task("n2", networks=[(APP, 7)]), status=TaskStatus(state=TaskState.RUNNING))
RANDOM = "6e:1f:00:12:34:56"


@pytest.fixture
def view() -> LiveView:
    view = LiveView()
    for network in (APP, BACK):
        view.networks.put(network)
    for task in (MINE, OTHER):
        view.tasks.put(task)
    return view


def macs(view: LiveView, *reported: str, network_id: str = APP.id) -> list[str]:
    """The task's MAC address after each of these was reported for the network."""
    task = MINE
    for mac in reported:
        task = replace(task, networks=networks_with(view, task, {network_id: mac}))
    return [attached.mac for attached in task.networks]


def test_a_task_gets_the_reported_mac_address_on_that_network_only(view: LiveView) -> None:
    planned = [attached.mac for attached in MINE.networks]
    assert macs(view, RANDOM) == [RANDOM, planned[1]]
    assert macs(view, RANDOM, network_id=BACK.id) == [planned[0], RANDOM]
    assert macs(view, RANDOM, planned[0]) == planned, "it was started again, by an engine that follows the address"
    assert macs(view, RANDOM, network_id="of a network that it is not on") == planned


def test_a_reported_mac_address_that_belongs_to_another_address_is_ignored(view: LiveView) -> None:
    """A host that reports another task's address would receive what is meant for that task."""
    planned = [attached.mac for attached in MINE.networks]
    assert macs(view, OTHER.networks[0].mac) == planned
    assert macs(view, "02:42:0a:4d:01:09") == planned, "nobody has that address yet"
    assert macs(view, "02:42:0a:4d:09:09")[0] == "02:42:0a:4d:09:09", "no address of the network"
    view.tasks.put(replace(OTHER, networks=(replace(OTHER.networks[0], mac=RANDOM),)))
    assert macs(view, RANDOM) == planned
    assert macs(view, RANDOM, network_id=BACK.id) == [planned[0], RANDOM], "another network is another matter"
