"""The client of the daemon's API."""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from typing import TYPE_CHECKING, Any, Literal, TypeVar, overload
from urllib.parse import quote, urlencode

from pyswarm.cli.api.effects import asks_for_change, reports_change
from pyswarm.cli.api.endpoint import DEFAULT_CONTEXT, DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.http import (
    API_VERSION,
    SWITCHED,
    ConnectionFailed,
    HttpConnection,
    HttpReply,
    NoManager,
    NotHTTP,
    ReplyTooLarge,
    SocketLike,
    WriteBody,
)
from pyswarm.cli.api.releases import require_supported_daemon
from pyswarm.cli.api.resend import ChangeRequest, CheckOf, Resender
from pyswarm.cli.shared.errors import (
    CliError,
    DaemonError,
    NoAnswer,
    NoDaemon,
    NotPyswarm,
    Unsupported,
    with_advice,
)
from pyswarm.cli.shared.interruption import CHANGES
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import (
    CAUSES_HEADER,
    ERROR_HEADER,
    FailedPrecondition,
    Leaderless,
    NotAManager,
    SwarmLocked,
    decode_causes,
)
from pyswarm.common.text import one_line

if TYPE_CHECKING:
    from pyswarm.cli.api.remote.failover import FailoverConnection
    from pyswarm.cli.api.types.objects import Network, Node, SecretOrConfig, Service, Swarm, Task, VolumeList

T = TypeVar("T")
Filters = dict[str, list[str]]

#: The default timeout of a request. It is long because joining a swarm waits for other hosts.
_TIMEOUT_S = 200.0
#: Paths whose requests do not change the swarm, so the client does not announce which swarm it uses. The output of
#: ``service exec`` must be that of its process alone.
_UNANNOUNCED_PATHS = ("/containers/", "/exec/", "/pyswarm/exec/", "/pyswarm/containers/")
_TAR = "application/x-tar"
#: Paths whose requests make a host the only manager of a swarm.
_NEW_SWARM_PATHS = ("/swarm/init", "/pyswarm/swarm/restore")
#: The error codes after which another manager may be able to answer.
_NOT_SERVING = (Leaderless.code, NotAManager.code, SwarmLocked.code)
#: After this time without an answer, the manager of a context is pinged before it is sent a change.
_IDLE_S = 2.0
_MAX_FAILOVERS = 2
_UNAVAILABLE = 503


class Client:
    """Sends requests to the daemon's API, on one connection that the first request opens.

    Before a change is requested, an answer on the same connection must have shown that the server is pyswarm,
    because a plain Docker Engine would make the change in its own swarm. Most commands have read something by
    then; otherwise the client sends a ping first. A daemon that is older than the previous release is refused
    (``releases.py``).

    If ``host`` stands for all managers of a Docker context (``DaemonHost`` with ``any_manager``), a read is sent
    to another known manager when the current one is unreachable or cannot serve. A change is sent once, unless the
    command has turned on retries with ``resend_with``.
    """

    def __init__(self, host: DaemonHost | str, timeout_s: float = _TIMEOUT_S) -> None:
        #: The daemon. A command passes it to its further clients, so that all share one SSH connection.
        self.host = DaemonHost(DaemonEndpoint(host)) if isinstance(host, str) else host
        #: Whether lists may show what the daemon's manager last knew, without asking the leader.
        self.stale = False
        self._timeout_s = timeout_s
        self._connection = HttpConnection(self._open, timeout_s)
        #: The socket of the last answer that came from pyswarm.
        self._verified_socket: object = None
        #: The ``Server`` header of that answer.
        self._server = ""
        self._answered_at_s = 0.0
        #: The last connection that was opened through a context. It knows which manager it leads to.
        self._link: FailoverConnection | None = None
        self._resender: Resender | None = None

    def resend_with(self, check_of: CheckOf) -> None:
        """Makes this client retry reads, and the changes that are sent with ``request``, if they fail while the
        managers elect a leader or the daemon restarts. Uploads and ``hijack`` are not retried. For each change,
        ``check_of`` supplies the object that finds out whether a previous attempt has already taken effect, or
        None if there is no way to tell. A change without such an object is not sent again after its answer was
        lost.
        """
        if self._resender is None:
            self._resender = Resender(check_of, has_answered=self._verified_socket is not None)

    def another(self, timeout_s: float = _TIMEOUT_S) -> Client:
        """Returns a second client of the same daemon, with its own connection. It retries requests if this client
        does.
        """
        other = Client(self.host, timeout_s)
        other._resender = self._resender
        return other

    def _open(self, timeout_s: float) -> SocketLike:
        if self.host.failover is None:
            return self.host.transport.open(timeout_s)
        self._link = self.host.failover.open(timeout_s, lambda: self._connection.is_reading)
        return self._link

    @property
    def server_pid(self) -> int:
        """The pid of the daemon that served the last request, which changes when the daemon restarts. It is 0
        before the first request, for a remote daemon, and on other systems than Linux.
        """
        return self._connection.server_pid

    def close(self) -> None:
        """Closes the connection; the next request opens it again."""
        self._connection.close()

    def interrupt(self) -> None:
        """Shuts the connection down, to wake another thread that is reading a stream from it. Over TLS or SSH,
        only the sending direction is shut down, and the thread wakes when the other side closes the connection in
        turn.
        """
        if (sock := self._connection.sock) is not None:
            with suppress(OSError):
                sock.shutdown(socket.SHUT_RDWR)

    def request(
        self,
        method: str,
        path: str,
        query: dict[str, str] | list[tuple[str, str]] | None = None,
        body: Any = None,
        registry_auth: str = "",
        *,
        newest_api: bool = False,
    ) -> Any:
        """Sends a request, and returns the answer's decoded JSON, or None if the answer has no body.

        A ``body`` of bytes is sent unchanged, and any other as JSON. With ``newest_api``, the request names no API
        version, which selects the Docker Engine's newest. Failures raise CliError: for example NoDaemon if the
        connection fails, NotPyswarm if another server answers, and DaemonError for an error status. The
        DaemonError is an Unsupported if the swarm's release is too old for the request.
        """
        pairs = list(query.items() if isinstance(query, dict) else query or ())
        prefix = "" if newest_api else f"/v{API_VERSION}"
        raw = isinstance(body, bytes)
        kind = "application/octet-stream" if raw else "application/json"
        headers = {"Content-Type": kind} if body is not None else {}
        if registry_auth:
            headers["X-Registry-Auth"] = registry_auth
        data = body if raw or body is None else json.dumps(body).encode()

        def send(sent_query: list[tuple[str, str]]) -> Any:
            url = prefix + path + (f"?{urlencode(sent_query)}" if sent_query else "")
            if method == "GET":
                reply, text = self._exchange(method, url, data, headers)
                require_supported_daemon(reply.headers.get("server", ""), str(self.host), path)
                return self._decoded(reply, text)
            return self._send_change(path, sent_query, lambda: self._exchange(method, url, data, headers))

        if method == "GET":
            return self._read(lambda: send(pairs))
        if self._resender is None:
            return send(pairs)
        change = ChangeRequest(method, path, pairs, body)
        return self._resender.change(change, lambda sent: send(sent.query), self._resender.check_of(self, change))

    def _send_change(
        self, path: str, query: list[tuple[str, str]], exchange: Callable[[], tuple[HttpReply, bytes]]
    ) -> Any:
        """Sends a request other than a ``GET`` once, and returns the answer's decoded JSON."""
        self._verify_server(path)
        if not path.startswith(_UNANNOUNCED_PATHS):
            self.host.announce()
        if not asks_for_change(path, query):
            return self._decoded(*exchange())
        CHANGES.began(self)
        try:
            answer = exchange()
        except NoDaemon as exc:
            if self.host.failover is None:
                raise
            text = "The change may or may not have been made: check before repeating it"
            raise type(exc)(with_advice(exc, text)) from exc
        # An answer that leaves the outcome open is followed by a further attempt, which ends the change.
        if self._resender is None or answer[0].status != _UNAVAILABLE:
            CHANGES.ended(self, is_made=reports_change(path, answer[0].status, answer[1]))
        value = self._decoded(*answer)
        if path.startswith(_NEW_SWARM_PATHS):
            self.host.forget_swarm()
        elif path.startswith("/nodes/") and self.host.failover is not None:
            with suppress(CliError):  # the change was made, and the next command learns it too
                self.host.failover.learn(self.listed("nodes", {"role": ["manager"]}))
        return value

    def _read(self, ask: Callable[[], T]) -> T:
        """Calls ``ask``, which must only read, and returns its result.

        If the current manager is unreachable or cannot serve, the call is repeated on another manager that the
        Docker context knows. If ``resend_with`` has turned on retries, it is also repeated during a leader
        election or a restart of the daemon.
        """
        if self._resender is None:
            return self._read_from_any_manager(ask)
        return self._resender.read(lambda: self._read_from_any_manager(ask))

    def _read_from_any_manager(self, ask: Callable[[], T]) -> T:
        """Calls ``ask``, which must only read, and returns its result. If the current manager is unreachable,
        locked, without a leader or no longer a manager, the client switches to another manager that the Docker
        context knows and calls ``ask`` again, up to ``_MAX_FAILOVERS`` times.
        """
        if self.host.failover is None:
            return ask()
        failovers = 0
        while True:
            if self._link is not None and self._link.url != self.host.failover.url:
                self.close()
            try:
                return ask()
            except (NoDaemon, DaemonError) as exc:
                is_answer = isinstance(exc, DaemonError) and exc.code not in _NOT_SERVING
                if is_answer or failovers == _MAX_FAILOVERS or not self.fail_over():
                    raise
            failovers += 1

    def fail_over(self) -> bool:
        """Tries to switch to another manager that the Docker context knows, after the last request has failed.
        Returns whether a different manager is now in use.
        """
        return self._link is not None and self._link.fail_over()

    def _verify_server(self, path: str) -> None:
        """Pings the daemon, unless an answer on this connection has already shown that it is pyswarm. Raises
        NotPyswarm if another server answers, and CliError if the daemon is too old for a request for ``path``.

        If the client can switch between the managers of a Docker context, it also pings when the last answer is
        older than ``_IDLE_S``. A server that closes the connection after each answer is pinged on every call.
        """
        is_idle = self.host.failover is not None and time.monotonic() - self._answered_at_s > _IDLE_S
        if self._verified_socket is None or self._connection.sock is not self._verified_socket or is_idle:
            # An answer to a ping does not end an outage of the managers, so the resender does not see it.
            self._read_from_any_manager(lambda: self._decoded(*self._exchange("HEAD", f"/v{API_VERSION}/_ping")))
        require_supported_daemon(self._server, str(self.host), path)

    def _exchange(
        self, method: str, url: str, data: bytes | None = None, headers: dict[str, str] | None = None
    ) -> tuple[HttpReply, bytes]:
        """Sends a request, and returns the reply and its whole body. A read is sent once more if the daemon had
        closed the idle connection.
        """
        reused = self._connection.sock is not None
        try:
            reply = self._connection.request(method, url, headers or {}, data)
            return reply, reply.read()
        except (BrokenPipeError, ConnectionResetError) as exc:
            self._connection.close()
            if not (reused and method in ("GET", "HEAD")):
                raise self._closed_error() from exc
        except OSError as exc:
            self._connection.close()
            raise self._connection_error(exc) from exc
        # The daemon closes connections that were idle for a while; in that case, try once with a new one.
        return self._exchange(method, url, data, headers)

    def _decoded(self, reply: HttpReply, text: bytes) -> Any:
        """Returns the decoded JSON of a reply's body, or None for an empty body. Raises NotPyswarm if another
        server sent the reply, and DaemonError for an error status or invalid JSON.
        """
        server = reply.headers.get("server", "")
        if not server.startswith("pyswarm/"):
            raise self._not_pyswarm_error(server)
        self._verified_socket, self._server, self._answered_at_s = self._connection.sock, server, time.monotonic()
        if self._resender is not None:
            self._resender.has_answered = True
        try:
            value = json.loads(text) if text.strip() else None
        except ValueError as exc:
            raise DaemonError(reply.status, text.decode(errors="replace").strip()) from exc
        if reply.status >= 400:
            message = value.get("message") if isinstance(value, dict) else None
            raise self._error_of(reply, message or f"HTTP status {reply.status}")
        return value

    def _error_of(self, reply: HttpReply, message: str) -> DaemonError:
        """Returns the error to raise for a reply of pyswarm whose status is 400 or above."""
        code = reply.headers.get(ERROR_HEADER.lower(), "")
        causes = decode_causes(reply.headers.get(CAUSES_HEADER.lower(), ""))
        # Every other 404 means that an object is missing.
        if reply.status == HTTPStatus.NOT_FOUND and not code and ErrorCause.UNKNOWN_ROUTE in causes:
            release = reply.headers["server"].split()[0].replace("/", " ")
            return Unsupported(
                f"{release} at {self.host} does not support this command: upgrade that host, for example with "
                "'pyswarm swarm upgrade'"
            )
        if code == FailedPrecondition.code and ErrorCause.RELEASE_TOO_OLD in causes:
            return Unsupported(message, code)
        if code == SwarmLocked.code:
            # The API has Docker's text, which names Docker's command.
            message = f"the swarm is locked at {self.host}: run 'pyswarm swarm unlock' on that manager"
        if not code:
            # This is the engine's own error, in which each of a registry's errors has a line.
            message = " ".join(message.split())
        return DaemonError(reply.status, message, code, causes)

    def _not_pyswarm_error(self, name: str) -> NotPyswarm:
        """Returns the error which says that the server ``name`` answers instead of pyswarm, with a remedy."""
        remedy = "set PYSWARM_HOST to the socket of pyswarmd, or unset DOCKER_HOST"
        if self.host.endpoint.context != DEFAULT_CONTEXT:
            remedy = "choose another context with --context or 'pyswarm context use'"
        elif self.host.endpoint.is_remote:
            remedy = "name the socket of pyswarmd, or the port of its api-addr"
        return NotPyswarm(f"{self.host} is not pyswarm but {name or 'something else'}: {remedy}")

    def _closed_error(self) -> NoDaemon:
        """Returns the error which says that the daemon has closed the connection."""
        text = f"the pyswarm daemon at {self.host} closed the connection"
        url, tls, _ = self.host.endpoint
        if url.startswith("tcp://") and tls is None and self._verified_socket is None:
            text += ". It may expect TLS: set DOCKER_TLS_VERIFY=1 and DOCKER_CERT_PATH"
        return NoDaemon(text)

    def _connection_error(self, exc: OSError) -> CliError:
        """Returns the error to show to the user for a failure of the connection."""
        if isinstance(exc, NotHTTP):
            if exc.first_line and self.host.endpoint.url.startswith("ssh://"):
                first_line = one_line(exc.first_line, 200)
                return NotPyswarm(
                    f"Cannot connect to the pyswarm daemon at {self.host}: the host says '{first_line}'"
                )
            return self._not_pyswarm_error("")
        if isinstance(exc, NoManager):
            return NoDaemon(str(exc))
        if isinstance(exc, ReplyTooLarge):
            return CliError(f"cannot read from {self.host}: {exc}")
        if isinstance(exc, ConnectionFailed) or (self.host.endpoint.is_remote and exc.strerror):
            return NoDaemon(f"Cannot connect to the pyswarm daemon at {self.host}: {exc.strerror or exc}")
        if isinstance(exc, PermissionError):
            return NoDaemon(
                f"permission denied while trying to connect to the pyswarm daemon at {self.host}: "
                "run the command as root or as a member of the socket's group (docker)"
            )
        if isinstance(exc, TimeoutError):
            return NoAnswer(f"the pyswarm daemon at {self.host} did not answer within {self._timeout_s:g} seconds")
        return NoDaemon(
            f"Cannot connect to the pyswarm daemon at {self.host}. Is it running? "
            "Start it with: systemctl start pyswarmd (or: pyswarmd). "
            "For a swarm on other hosts, name a manager with -H ssh://USER@HOST"
        )

    def stream(self, path: str, query: dict[str, str] | list[tuple[str, str]]) -> HttpReply:
        """Sends a ``GET`` whose answer may be endless, and returns the reply with its body unread. Raises CliError
        if the connection fails, or if the reply is an error or is not from pyswarm.
        """
        return self._read(lambda: self._stream(path, urlencode(query)))

    def _stream(self, path: str, query: str) -> HttpReply:
        try:
            reply = self._connection.request("GET", f"/v{API_VERSION}{path}?{query}", {}, None)
            require_supported_daemon(reply.headers.get("server", ""), str(self.host), path)
            return self._streaming(reply)
        except CliError:
            # The reply's body may be unread.
            self._connection.close()
            raise
        except OSError as exc:
            self._connection.close()
            is_closed = isinstance(exc, BrokenPipeError | ConnectionResetError)
            raise self._closed_error() if is_closed else self._connection_error(exc) from exc

    def upload_and_stream(
        self, path: str, query: list[tuple[str, str]], headers: dict[str, str], write_body: WriteBody
    ) -> HttpReply:
        """Sends a ``POST`` with the tar archive that ``write_body`` produces, and returns the reply with its body
        unread. Reading that body has no timeout. Raises CliError if the connection fails, or if the reply is an
        error or is not from pyswarm.
        """
        self._verify_server(path)
        url, headers = f"/v{API_VERSION}{path}?{urlencode(query)}", {**headers, "Content-Type": _TAR}
        try:
            return self._streaming(self._connection.upload("POST", url, headers, write_body))
        except OSError as exc:
            raise self._connection_error(exc) from exc

    def _streaming(self, reply: HttpReply) -> HttpReply:
        """Removes the connection's timeout, and returns the reply for its body to be streamed. Raises instead if
        the reply is an error or is not from pyswarm.
        """
        if reply.status >= 400 or not reply.headers.get("server", "").startswith("pyswarm/"):
            self._decoded(reply, reply.read())
        if self._connection.sock is not None:
            self._connection.sock.settimeout(None)
        return reply

    def upload(self, path: str, query: dict[str, str], write_body: WriteBody) -> Any:
        """Sends a ``PUT`` with the tar archive that ``write_body`` produces, and returns the answer's decoded
        JSON. Raises CliError if the connection fails, or if the reply is an error or is not from pyswarm.
        """
        self._verify_server(path)
        url = f"/v{API_VERSION}{path}?{urlencode(query)}"
        try:
            reply = self._connection.upload("PUT", url, {"Content-Type": _TAR}, write_body)
            return self._decoded(reply, reply.read())
        except OSError as exc:
            raise self._connection_error(exc) from exc

    def head(self, path: str, query: dict[str, str]) -> dict[str, str]:
        """Sends a ``HEAD`` request, and returns the answer's headers by their lower-case names. Raises CliError if
        the connection fails, or if the reply is an error or is not from pyswarm.
        """
        url = f"/v{API_VERSION}{path}" + (f"?{urlencode(query)}" if query else "")

        def ask() -> dict[str, str]:
            reply, text = self._exchange("HEAD", url)
            self._decoded(reply, text)
            return reply.headers

        return self._read(ask)

    def hijack(self, path: str, body: Any) -> tuple[HttpReply, SocketLike]:
        """Sends a ``POST`` that upgrades the connection to raw data in both directions. Returns the reply to read
        from, and the socket to send on. Raises CliError if the connection fails, or if the server does not upgrade
        it.
        """
        self._verify_server(path)
        headers = {"Content-Type": "application/json", "Connection": "Upgrade", "Upgrade": "tcp"}
        data = b"" if body is None else json.dumps(body).encode()
        try:
            reply = self._connection.request("POST", f"/v{API_VERSION}{path}", headers, data)
        except OSError as exc:
            raise self._connection_error(exc) from exc
        if reply.status != SWITCHED or self._connection.sock is None:
            self._decoded(reply, reply.read())
            raise DaemonError(reply.status, "the connection was not taken over")
        self._connection.sock.settimeout(None)
        return reply, self._connection.sock

    def received(self, read: Callable[[], bytes]) -> bytes:
        """Calls ``read``, a method that reads from a streamed reply, and returns its data, which is empty at the
        end of the stream. Turns errors of the connection into CliError.
        """
        try:
            return read()
        except ReplyTooLarge as exc:
            raise self._connection_error(exc) from exc
        except OSError as exc:
            raise self._closed_error() from exc

    @overload
    def get(self, path: Literal["/swarm"], **query: str) -> Swarm: ...
    @overload
    def get(self, path: Literal["/pyswarm/volumes"], **query: str) -> VolumeList: ...
    @overload
    def get(self, path: str, **query: str) -> Any: ...
    def get(self, path: str, **query: str) -> Any:
        """Sends a ``GET`` request, and returns the answer's decoded JSON."""
        if self.stale:
            query["stale"] = "1"
        return self.request("GET", path, query)

    def post(self, path: str, body: Any = None, *, registry_auth: str = "", **query: str) -> Any:
        """Sends a ``POST`` request, and returns the answer's decoded JSON."""
        return self.request("POST", path, query, body, registry_auth)

    def delete(self, path: str, body: Any = None, **query: str) -> Any:
        """Sends a ``DELETE`` request, and returns the answer's decoded JSON."""
        return self.request("DELETE", path, query, body)

    @overload
    def one(self, kind: Literal["tasks"], ref: str, **query: str) -> Task: ...
    @overload
    def one(self, kind: Literal["services"], ref: str, **query: str) -> Service: ...
    @overload
    def one(self, kind: Literal["nodes"], ref: str, **query: str) -> Node: ...
    @overload
    def one(self, kind: Literal["networks"], ref: str, **query: str) -> Network: ...
    @overload
    def one(self, kind: Literal["secrets", "configs"], ref: str, **query: str) -> SecretOrConfig: ...
    @overload
    def one(self, kind: str, ref: str, **query: str) -> Any: ...
    def one(self, kind: str, ref: str, **query: str) -> Any:
        """Fetches one object of ``kind``, such as ``services``. ``ref`` identifies the object, for example by its
        id or its name.
        """
        if not ref:
            raise CliError(f"invalid empty name of a {kind.removesuffix('s')}")
        return self.get(f"/{kind}/{quote(ref, safe='')}", **query)

    @overload
    def listed(self, kind: Literal["tasks"], filters: Filters | None = None, **query: str) -> list[Task]: ...
    @overload
    def listed(self, kind: Literal["services"], filters: Filters | None = None, **query: str) -> list[Service]: ...
    @overload
    def listed(self, kind: Literal["nodes"], filters: Filters | None = None, **query: str) -> list[Node]: ...
    @overload
    def listed(self, kind: Literal["networks"], filters: Filters | None = None, **query: str) -> list[Network]: ...
    @overload
    def listed(
        self, kind: Literal["secrets", "configs"], filters: Filters | None = None, **query: str
    ) -> list[SecretOrConfig]: ...
    @overload
    def listed(self, kind: str, filters: Filters | None = None, **query: str) -> list[Any]: ...
    def listed(self, kind: str, filters: Filters | None = None, **query: str) -> list[Any]:
        """Fetches all objects of ``kind``, such as ``services``, that match ``filters``."""
        if filters:
            query["filters"] = json.dumps({name: dict.fromkeys(values, True) for name, values in filters.items()})
        if kind == "networks" and self._resender is not None:
            # Without a leader the daemon would list only its host's networks, instead of failing.
            query["whole"] = "1"
        return list(self.get(f"/{kind}", **query) or [])
