"""Requests that no scenario on the simulated swarm sends are continued after an election too."""

from unittest import mock

import pytest

from pyswarm.cli.api.resend import ChangeRequest, Resender
from pyswarm.cli.deploy.elections.checks import outlast_elections
from pyswarm.cli.shared.errors import DaemonError, NoDaemon

DISCONNECT = "/pyswarm/nodes/n1/engine/networks/proxy/disconnect"
LOST = NoDaemon("the connection was closed")
NOT_CONNECTED = DaemonError(500, "container 0123 is not connected to the network proxy")


def attempts(path: str, *outcomes: Exception | None) -> int:
    """Posts a request whose attempts have these outcomes, and returns how often it was sent."""
    client, send = mock.Mock(), mock.Mock(side_effect=outcomes)
    outlast_elections(client)
    (check_of,) = client.resend_with.call_args.args
    change = ChangeRequest("POST", path, [], None)
    Resender(check_of, has_answered=True).change(change, send, check_of(client, change))
    return send.call_count


@pytest.mark.parametrize("path", ["/pyswarm/services/s1/pull", DISCONNECT])
def test_an_unanswered_request_is_sent_again(path: str) -> None:
    assert attempts(path, LOST, None) == 2


def test_a_disconnection_that_has_taken_effect_counts_as_done() -> None:
    assert attempts(DISCONNECT, LOST, NOT_CONNECTED) == 2


@pytest.mark.parametrize("outcomes", [(NOT_CONNECTED,), (LOST, DaemonError(404, "No such container: 0123"))])
def test_other_refusals_of_a_disconnection_stand(outcomes: tuple[Exception, ...]) -> None:
    with pytest.raises(DaemonError):
        attempts(DISCONNECT, *outcomes)
