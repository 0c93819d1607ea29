"""Finds out whether an unanswered request has begun its operation, such as a backup or a restore.

The leader would begin such an operation again once the first one has ended. So each check notes which operations
exist before the request is sent, and afterwards takes a new operation of the right kind for the request's own.
"""

from typing import Any
from urllib.parse import unquote

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.resend import AlreadyStored, ChangeRequest, ResendCheck
from pyswarm.cli.shared.messages import warn_last
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.volumes.names import on_host, split_ref

_PATH = "/pyswarm/operations"


class _OperationCheck(ResendCheck):
    """The base of the classes that find out whether an unanswered request has begun its operation (long work on
    volumes, such as a backup). It notes which operations exist before the request is sent.
    """

    def __init__(self, client: Client, change: ChangeRequest) -> None:
        self._client, self._change = client, change
        *_, quoted_name, self._verb = change.path.split("/")
        #: The project or the volume that the request is for.
        self._name = unquote(quoted_name)
        self._earlier_ids = {operation["ID"] for operation in client.get(_PATH)}

    def _begun_since(self, *kinds: str) -> list[Any]:
        """Returns the operations (long work on volumes) of these kinds, such as ``backup``, that did not exist
        before the checked request was sent.
        """
        operations = self._client.get(_PATH)
        return [op for op in operations if op["Kind"] in kinds and op["ID"] not in self._earlier_ids]

    def _begun_on_volume(self, *kinds: str) -> Any:
        """Returns an operation of one of these kinds, such as ``restore``, that has begun on the checked request's
        volume since the request was sent; None if there is none.
        """
        host, name = split_ref(self._name)
        hostnames = (
            {node["ID"]: node["Description"]["Hostname"] for node in self._client.get("/nodes")} if host else {}
        )
        for operation in self._begun_since(*kinds):
            its_hostname, its_name = split_ref(operation["Name"])
            if its_name == name and hostnames.get(host, host) in ("", its_hostname):
                return operation
        return None


class ProjectBackup(_OperationCheck):
    """Checks whether an unanswered request has begun the backup of a project. It has if new backup operations of
    the project exist; one backup may have several. If the request is for the backup before a deployment, only
    operations of that kind count, and otherwise only the other operations.
    """

    def before_resend(self) -> AlreadyStored | None:
        is_for_deployment = bool((self._change.body or {}).get("IsForDeployment"))
        operation_ids = []
        for operation in self._begun_since("backup"):
            is_of_project = (operation["Labels"] or {}).get(STACK_LABEL) == self._name
            # A schedule may have begun a backup meanwhile.
            if is_of_project and operation["IsForDeployment"] == is_for_deployment:
                operation_ids.append(operation["ID"])
        if not operation_ids:
            return None
        warn_last(["cannot tell whether the backup leaves a volume out: 'pyswarm backup ls' shows what it has"])
        return AlreadyStored({"Operations": operation_ids})

    def after_resend(self, answer: Any) -> Any:
        # The backup that this one has to wait for may be that of the first attempt.
        stored = self.before_resend() if answer.get("WaitsFor") else None
        return answer if stored is None else stored.answer


class ProjectRestore(_OperationCheck):
    """Checks whether an unanswered request has begun the restore of a project's data from a backup. The request
    must not simply be sent again, as a second restore would replace the data that the first has just restored.
    """

    def before_resend(self) -> AlreadyStored | None:
        for operation in self._begun_since("project-restore"):
            if operation["Name"] == self._name:
                return AlreadyStored({"Operations": [operation["ID"]]})
        return None


class ArchiveUpload(_OperationCheck):
    """Checks whether an unanswered request has begun the restore of a volume, or its sync (the sending of edited
    project files). Either then waits for the client to upload a tar archive.
    """

    def before_resend(self) -> AlreadyStored | None:
        operation = self._begun_on_volume(self._verb)
        if operation is None:
            return None
        return AlreadyStored(
            {**operation, "NodeID": dict(self._change.query).get("node") or self._node_of(operation)}
        )

    def _node_of(self, operation: Any) -> str:
        """Returns the ID of the node whose volume the operation changes, or "". An operation names only a
        hostname, so among the nodes of that name the request's own node counts, or else one with a claim.
        """
        named = [
            volume["Pyswarm"]
            for volume in self._client.get("/pyswarm/volumes")["Volumes"]
            if on_host(volume["Pyswarm"]["Hostname"], volume["Name"]) == operation["Name"]
        ]
        host = split_ref(self._name)[0]
        named.sort(key=lambda about: (about["NodeID"] != host, not about.get("Claims")))
        return str(named[0]["NodeID"]) if named else ""


class VolumeUpdate(_OperationCheck):
    """Checks whether an unanswered change of a volume's settings has begun an operation: long work, such as
    growing the volume. Sending the same settings twice does no harm, but the client must wait for the operation of
    the first attempt.
    """

    def before_resend(self) -> AlreadyStored | None:
        operation = self._begun_on_volume("conversion", "growth", "standby-change")
        return None if operation is None else AlreadyStored({"Operation": operation})
