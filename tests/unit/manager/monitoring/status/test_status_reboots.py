"""Hosts that ask for a reboot, and those that are being rebooted."""

import msgspec
from msgspec.structs import replace
from support.status_world import node, status_of

from pyswarm.cli.commands.status import status_lines
from pyswarm.common.nodes.reboots import with_reboot_required
from pyswarm.common.types import Node
from pyswarm.manager.resources.zones.hosts import is_wanted


def asking(name: str) -> Node:
    made = node(name)
    return replace(made, description=with_reboot_required(made.description, True))


def test_a_host_that_asks_for_a_reboot_gets_a_notice_and_is_no_problem() -> None:
    status = status_of(asking("h3"), node("h1"), asking("h2"))
    assert not status.problems
    assert "  $ pyswarm node reboot h2 h3" in status_lines(msgspec.json.decode(msgspec.json.encode(status)))


def test_an_unfinished_reboot_is_named_as_it_keeps_the_host_out_of_dns() -> None:
    made = asking("h2")
    marked = replace(made, spec=replace(made.spec, labels={"pyswarm.reboot": "active,stop-first"}))
    status = status_of(marked)
    assert ([each.title for each in status.problems], status.reboot_required) == (
        ["Node h2 is being rebooted"],
        (),
    )
    assert not is_wanted(marked)
