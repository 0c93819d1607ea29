"""Asks a host whether it is a manager of a swarm that has a leader.

The manager answers from its own state, so one without a quorum answers at once too, unless it has just started.
"""

from __future__ import annotations

import json
from contextlib import suppress
from io import BufferedReader
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import urlencode

from pyswarm.cli.api.http import API_VERSION, HttpReply, NotHTTP, SocketLike, request_head
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.errors import ERROR_HEADER, NotAManager, SwarmLocked
from pyswarm.common.text import one_line

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node

_MANAGERS = "/nodes?" + urlencode({"stale": "1", "filters": json.dumps({"role": {"manager": True}})})
_INFO = "/info?stale=1"
_MAX_REPLY_BYTES = 16 << 20


class Refused(CliError):
    """The host answers, but not as a manager. The text says why."""


class NoLongerManager(Refused):
    """The host is a worker, or is in no swarm. Unlike a locked or starting manager, it will not become usable by
    itself.
    """


class ManagerList(NamedTuple):
    """A probed manager's answer: the swarm's managers as it knows them, and whether one of them is the leader. The
    ids of the probed node and its swarm are empty unless they were asked for.
    """

    nodes: list[Node]
    has_leader: bool
    node_id: str = ""
    swarm_id: str = ""


class ManagerProbe:
    """Wraps a connection to a host, and asks the host for its swarm's managers. The connection can carry other
    requests afterwards. The methods raise OSError and Refused.
    """

    def __init__(self, stream: SocketLike) -> None:
        self.stream = stream
        self.answers: BufferedReader = stream.makefile("rb")

    def ask(self, *, with_ids: bool = False, then: bytes = b"") -> ManagerList:
        """Asks the host for the swarm's managers, and returns its answer.

        ``with_ids`` also asks for the ids of the node and the swarm, which takes longer because the host asks its
        Docker Engine. The raw HTTP request ``then`` is sent along to save a round trip, and its response is the
        next to be read from ``self.answers``, the connection's reader.
        """
        paths = (_MANAGERS, _INFO) if with_ids else (_MANAGERS,)
        self.stream.sendall(b"".join(request_head("GET", f"/v{API_VERSION}{path}", {}) for path in paths) + then)
        try:
            nodes = self._answer()
            report = ManagerList(nodes, any(node.get("ManagerStatus", {}).get("Leader") for node in nodes))
            if not with_ids:
                return report
            swarm = self._answer()["Swarm"]
            return report._replace(node_id=swarm["NodeID"], swarm_id=swarm["Cluster"]["ID"])
        except NotHTTP as exc:
            raise Refused("it is not pyswarm") from exc
        except (ValueError, LookupError, TypeError, AttributeError) as exc:
            raise Refused("it does not report its swarm") from exc

    def _answer(self) -> Any:
        """Reads the next response and returns its JSON. Raises Refused if it is an error or is not from
        pyswarm.
        """
        reply = HttpReply(self.answers, "GET", self._closed)
        if not reply.headers.get("server", "").startswith("pyswarm/"):
            raise Refused("it is not pyswarm")
        value = json.loads(reply.read(_MAX_REPLY_BYTES))
        if reply.status >= 400:
            code = reply.headers.get(ERROR_HEADER.lower(), "")
            if code == NotAManager.code:
                raise NoLongerManager("it is not a manager")
            raise Refused("it is locked" if code == SwarmLocked.code else one_line(value["message"], 200))
        return value

    @staticmethod
    def _closed() -> None:
        raise Refused("it closes the connection after each answer")

    def close(self) -> None:
        """Closes the connection. Do not call this while another thread reads from it."""
        with suppress(OSError):
            self.stream.close()
            self.answers.close()
