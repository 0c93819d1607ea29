"""The calls about users of the API over TCP. Their rights and certificates are in ``manager.access.users``."""

from pyswarm.common.types import ClusterEvent, User
from pyswarm.manager.access.audit import Auditor
from pyswarm.manager.access.users import UserActions
from pyswarm.manager.control.handler_table import HandlerContext, handles
from pyswarm.manager.control.replies import object_reply
from pyswarm.manager.control.requests import decoded
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class UserControl:
    """Handles the calls about users of the API over TCP and their certificates. It also records in the audit trail
    the requests that a gateway, the process that serves Docker's HTTP API, has refused. Runs on the leader only,
    except for ``certify_server``.
    """

    def __init__(self, users: UserActions, auditor: Auditor) -> None:
        self._users = users
        self._auditor = auditor

    @handles(calls.CREATE_USER)
    async def create(self, request: pb.UserRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Creates a user of the API over TCP."""
        return object_reply(await self._users.create(decoded(request.spec, User), request.csr_pem))

    @handles(calls.UPDATE_USER)
    async def update(self, request: pb.UserRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Changes a user's rights, and renews the user's certificate if the request has a signing request."""
        return object_reply(await self._users.update(decoded(request.spec, User), request.csr_pem))

    @handles(calls.REMOVE_USER)
    async def remove(self, request: pb.RemoveRequest, _context: HandlerContext) -> pb.Empty:
        """Removes a user, whose certificate is refused from then on."""
        await self._users.remove(request.ref)
        return pb.Empty()

    @handles(calls.ROTATE_USER_CA)
    async def rotate_ca(self, _request: pb.Empty, _context: HandlerContext) -> pb.Empty:
        """Replaces the users' CA, which revokes every user's certificate."""
        await self._users.rotate_ca()
        return pb.Empty()

    @handles(calls.AUDIT_REFUSAL)
    async def audit_refusal(self, request: pb.AuditRefusalRequest, context: HandlerContext) -> pb.Empty:
        """Records in the audit trail a request that a gateway, the process that serves Docker's HTTP API, has
        refused.
        """
        self._auditor.refused(decoded(request.event, ClusterEvent), context.grpc, entered=context.forwarded_by)
        return pb.Empty()

    @handles(calls.CERTIFY_SERVER, local=lambda _request: True)
    async def certify_server(self, request: pb.CertifyServerRequest, _context: HandlerContext) -> pb.ObjectReply:
        """Issues the TLS certificate with which a manager serves the API to users. Without a signing request, the
        reply has only the certificate of the users' CA.
        """
        return object_reply(self._users.certify_server(request.csr_pem, request.served_at))
