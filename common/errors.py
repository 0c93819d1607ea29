"""The general errors of pyswarm: a base class, and subclasses for the ways in which callers can react.

The message of an error should be one line for the person who typed the command: what was wrong and what is
allowed. ``http_status`` is the status with which the API answers, and follows Docker's where Docker has the same
error. ``code`` is sent in gRPC trailers, so that the receiver can rebuild most of these errors with their class.
An error's causes (``causes_of``) are sent beside its code.
"""

import errno
from collections.abc import Iterable
from typing import ClassVar, Self

from pyswarm.common.causes import ErrorCause

#: The HTTP response header with an error's ``code``; Docker's body has only the text.
ERROR_HEADER = "Pyswarm-Error"
#: The HTTP response header with an error's causes.
CAUSES_HEADER = "Pyswarm-Causes"
#: The causes which say that a call was refused before it began. An error that quotes such a refusal is of another
#: call, which may have had an effect and must not be sent again.
_OF_ONE_CALL = (ErrorCause.UNKNOWN_CALLER, ErrorCause.CALLER_IS_WORKER)


class PyswarmError(Exception):
    """The base class of errors whose text is meant for users. ``str(error)`` is the whole text."""

    http_status: ClassVar[int] = 500
    code: ClassVar[str] = "internal"
    retryable: ClassVar[bool] = False
    #: The causes that were given for this error itself. Decide by ``causes_of``.
    noted_causes: tuple[ErrorCause, ...] = ()
    #: The name of the service that has the port or the address which a refused spec needs. It is not sent.
    holder: str = ""

    def __init__(self, message: str = "", *causes: ErrorCause) -> None:
        super().__init__(message)
        self.noted_causes += causes

    def held_by(self, service_name: str) -> Self:
        """Sets the error's ``holder``, and returns the error."""
        self.holder = service_name
        return self

    def because(self, *causes: ErrorCause) -> Self:
        """Adds causes to the error, and returns the error."""
        self.noted_causes += causes
        return self


def causes_of(error: BaseException) -> tuple[ErrorCause, ...]:
    """Returns the causes of an error. An error that was raised from another error, and quotes it, has the causes
    of that error too.
    """
    found = error.noted_causes if isinstance(error, PyswarmError) else ()
    if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
        found = (ErrorCause.NO_ROOM,)
    inner = error.__cause__
    if inner not in (None, error) and (getattr(inner, "strerror", None) or str(inner)) in str(error):
        found += tuple(cause for cause in causes_of(inner) if cause not in _OF_ONE_CALL)
    return tuple(dict.fromkeys(found))


def encode_causes(causes: Iterable[ErrorCause]) -> str:
    """Returns causes as one text, for a header or a field of a message."""
    return ",".join(causes)


def decode_causes(encoded: str) -> tuple[ErrorCause, ...]:
    """Returns the causes that another process has sent with an error."""
    return tuple(dict.fromkeys(ErrorCause(value) for value in encoded.split(",") if value))


class InvalidArgument(PyswarmError):
    """Raised if a request or other input, such as a file, is itself invalid, so that sending it again cannot
    help.
    """

    http_status = 400
    code = "invalid_argument"


class NotFound(PyswarmError):
    """Raised if what was asked for does not exist, such as an object with that ID, name or ID prefix, or a file of
    a backup.
    """

    http_status = 404
    code = "not_found"


class AlreadyExists(PyswarmError):
    """Raised if something cannot be created because its name, or another value that must be unique such as an
    address or a path, is in use.
    """

    http_status = 409
    code = "already_exists"


class FailedPrecondition(PyswarmError):
    """Raised if a request is well formed, but the present state of the cluster or of a host does not allow it."""

    http_status = 400
    code = "failed_precondition"


class Refusal(FailedPrecondition):
    """A failed precondition whose obstacle and remedy a caller may show separately."""

    def __init__(self, obstacle: str, remedy: str) -> None:
        super().__init__(f"{obstacle}: {remedy}")
        self.obstacle = obstacle
        self.remedy = remedy


class LeftBehind(FailedPrecondition):
    """This manager is no longer a member, because ``--force-new-cluster`` on another manager has made a new swarm
    without it.
    """

    code = "left_behind"


class ManagerUnreachable(FailedPrecondition):
    """The leader cannot connect to a manager that wants to join. A retry may succeed, for example after that
    manager's firewall was opened.
    """

    code = "manager_unreachable"
    retryable = True


class WrongMembership(FailedPrecondition):
    """Raised if this node's membership forbids a command such as ``swarm init`` or ``swarm leave``: for example,
    the node is already in a swarm, or is in none. Docker answers 503 here.
    """

    http_status = 503
    code = "wrong_membership"


class NewerRelease(PyswarmError):
    """Raised if the managers' Raft log has an entry that only newer releases of pyswarm can read. This manager
    must not skip the entry and apply later ones.
    """

    code = "newer_release"

    def __init__(self, what: str) -> None:
        super().__init__(
            f"the swarm's log has {what}, written by a newer release of pyswarm; upgrade this manager"
        )


class InUse(PyswarmError):
    """Raised if an object cannot be removed, or used as requested, while something else refers to it."""

    http_status = 400
    code = "in_use"


class StillStopping(InUse):
    """Raised if a network cannot be removed yet, only because its last tasks are still stopping."""

    code = "still_stopping"


class VolumeInUse(InUse):
    """Raised if a volume cannot be removed or changed because it is in use, for example by a container. Docker
    answers 409 here.
    """

    http_status = 409
    code = "volume_in_use"


class UpdateOutOfSequence(PyswarmError):
    """The object changed since the caller read it. Docker answers 500 here, and its clients match the text."""

    code = "update_out_of_sequence"

    def __init__(self, message: str = "rpc error: code = Unknown desc = update out of sequence") -> None:
        super().__init__(message)


#: Docker's message for a cluster command on a worker.
ONLY_A_WORKER = (
    "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. "
    "Please run this command on a manager node or promote the current node to a manager."
)


class WrongUnlockKey(PyswarmError):
    """The unlock key does not open this manager's data. Docker answers 401 here."""

    http_status = 401
    code = "wrong_unlock_key"

    def __init__(self, message: str = "swarm could not be unlocked: invalid key provided") -> None:
        super().__init__(message)


class SwarmLocked(PyswarmError):
    """This manager's data is encrypted, and an operator has to give the unlock key first."""

    http_status = 503
    code = "locked"

    def __init__(
        self,
        message: str = "Swarm is encrypted and needs to be unlocked before it can be used. "
        'Please use "docker swarm unlock" to unlock it.',
    ) -> None:
        super().__init__(message)


class NotAManager(PyswarmError):
    """A cluster command reached a node that is not a manager of a swarm."""

    http_status = 503
    code = "not_a_manager"


class PermissionDenied(PyswarmError):
    """Raised if the caller may not do this, for example because its certificate lacks the needed role."""

    http_status = 403
    code = "permission_denied"


class NodeRemoved(PermissionDenied):
    """The caller's node was removed from the swarm. Only the leader says so, and it is final."""

    code = "node_removed"


class NodeConflict(PermissionDenied):
    """Another daemon with the caller's identity is already connected as this node. Only the leader says so, and it
    is final.
    """

    code = "node_conflict"


class Unavailable(PyswarmError):
    """Raised if a request cannot be served at the moment, for example because there is no leader, a host cannot be
    reached, or an answer takes too long. Asking again may work.
    """

    http_status = 503
    code = "unavailable"
    retryable = True


class Leaderless(Unavailable):
    """Raised if a manager cannot find a leader, so that a request which needs the leader cannot be served."""

    code = "leaderless"


class LimitReached(Unavailable):
    """A limit on what may be in use at once, such as open requests, is reached, either in all or for the
    caller.
    """

    code = "limit_reached"


class OutcomeUnknown(PyswarmError):
    """Raised if a change may or may not have taken effect, for example because the leader changed, a manager
    stopped or a timeout passed while the change was under way.
    """

    http_status = 503
    code = "outcome_unknown"


class NotLeader(PyswarmError):
    """Raised if the manager that was asked does not lead. ``leader_addr`` is the leader's address, or empty if
    that is not known.
    """

    http_status = 503
    code = "not_leader"
    retryable = True

    def __init__(self, leader_addr: str = "", leader_id: str = "") -> None:
        super().__init__(
            "The swarm does not have a leader. It's possible that too few managers are online."
            if not leader_addr
            else f"this manager is not the leader; the leader is at {leader_addr}"
        )
        self.leader_addr = leader_addr
        self.leader_id = leader_id


_BY_CODE: dict[str, type[PyswarmError]] = {
    cls.code: cls
    for cls in (
        InvalidArgument,
        NotFound,
        AlreadyExists,
        FailedPrecondition,
        LeftBehind,
        ManagerUnreachable,
        WrongMembership,
        InUse,
        StillStopping,
        VolumeInUse,
        UpdateOutOfSequence,
        SwarmLocked,
        WrongUnlockKey,
        NotAManager,
        PermissionDenied,
        NodeRemoved,
        NodeConflict,
        Unavailable,
        Leaderless,
        LimitReached,
        OutcomeUnknown,
    )
}


def error_from_code(code: str, message: str, encoded_causes: str = "") -> PyswarmError:
    """Rebuilds an error that another process has sent as its ``code``, message and causes. For a code that
    ``_BY_CODE`` lacks, returns a plain ``PyswarmError``.
    """
    return _BY_CODE.get(code, PyswarmError)(message).because(*decode_causes(encoded_causes))
