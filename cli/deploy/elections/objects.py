"""Finds out whether the leader has stored a change whose request got no answer: of a service, network, secret or
config, or of a volume's baseline.

The leader refuses a second creation because the name is taken, and a second update because the object's version
has changed. So these changes can safely be sent again. After such a refusal, most checks find out whether the
first attempt or somebody else has caused it.
"""

from __future__ import annotations

import base64
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.engine_errors import is_not_connected
from pyswarm.cli.api.resend import AlreadyStored, ChangeRequest, ResendCheck
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.specs.schedule import has_schedule
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import UpdateOutOfSequence

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service, Stored
    from pyswarm.cli.api.types.specs import ServiceSpec, TaskSpec


class _ObjectCheck(ResendCheck):
    """The base of the classes that find out whether an unanswered request to change one object, such as a service,
    took effect.
    """

    def __init__(self, client: Client, change: ChangeRequest) -> None:
        self._client, self._change = client, change

    def _read_object(self) -> Any:
        """Fetches and returns the service, secret or config that the checked update request is for."""
        return self._client.get(self._change.path.removesuffix("/update"))

    def _with_version_of(self, found: Stored) -> ChangeRequest:
        """Returns a copy of the checked request whose ``version`` parameter is the present ``Version.Index`` of
        the object ``found``.
        """
        query = {**dict(self._change.query), "version": str(found["Version"]["Index"])}
        return self._change._replace(query=list(query.items()))


class ObjectRemoval(_ObjectCheck):
    """Checks whether an unanswered removal was stored. It was if the repeated request no longer finds the
    object.
    """

    def after_refusal(self, refusal: DaemonError, *, was_resent: bool) -> AlreadyStored | None:
        return AlreadyStored() if was_resent and refusal.status == HTTPStatus.NOT_FOUND else None


class Disconnection(_ObjectCheck):
    """Checks whether an unanswered request has disconnected a container from a network. It has if the engine
    answers the repeated request with "is not connected".
    """

    def after_refusal(self, refusal: DaemonError, *, was_resent: bool) -> AlreadyStored | None:
        return AlreadyStored() if was_resent and is_not_connected(refusal) else None


class Creation(_ObjectCheck):
    """Checks whether an unanswered request has created its service, network, secret or config.

    It has if an object exists with the name and the labels that were sent, which include its stack. A service must
    have the whole spec that was sent, or have been rolled back from that spec.
    """

    def before_resend(self) -> AlreadyStored | None:
        kind, sent = self._change.path.split("/")[1], self._change.body
        for found in self._client.listed(kind, {"name": [sent["Name"]]}):
            spec = found.get("Spec", found)
            if spec["Name"] != sent["Name"] or found.get("Scope", "swarm") != "swarm":
                continue
            if kind == "services":
                is_ours = any(_is_same(self._client, stored, sent) for stored in _specs_given(found))
            else:
                is_ours = (sent.get("Labels") or {}).items() <= (spec.get("Labels") or {}).items()
            if is_ours:
                return AlreadyStored({key: found[key] for key in ("ID", "Id") if key in found})
        return None


class ServiceUpdate(_ObjectCheck):
    """Checks whether an unanswered update of a service was stored.

    It usually was if the service has the spec that was sent, or has been rolled back from that spec. An update
    that brings a new build of the image under the same name may still be missing then, which is checked too. A job
    without a schedule runs again at every update, even if its spec stays the same. So such a job must have a new
    run too.
    """

    def __init__(self, client: Client, change: ChangeRequest) -> None:
        super().__init__(client, change)
        self._runs_job = is_job(mode_of(change.body)) and not has_schedule(change.body)
        self._run_before = _run_of(self._read_object()) if self._runs_job else 0

    def before_resend(self) -> AlreadyStored | None:
        if not self._runs_job:
            return None
        job: Service = self._read_object()
        is_stored = _run_of(job) != self._run_before and _is_same(self._client, job["Spec"], self._change.body)
        return AlreadyStored({}) if is_stored else None

    def after_refusal(self, refusal: DaemonError, *, was_resent: bool) -> AlreadyStored | ChangeRequest | None:
        if refusal.code != UpdateOutOfSequence.code:
            return None
        if self._runs_job:
            return super().after_refusal(refusal, was_resent=was_resent)
        service: Service = self._read_object()
        sent: ServiceSpec = self._change.body
        has_spec = was_resent and any(_is_same(self._client, stored, sent) for stored in _specs_given(service))
        if has_spec and (_is_rolled_back(service) or not self._lacks_new_build()):
            return AlreadyStored({})
        # When a client is silent, as during an election, the leader gives services the deployment's new secrets
        # and configs itself. That change shows in no value of the spec, and this update undoes nothing of it.
        previous = service.get("PreviousSpec")
        if previous is not None and _has_files(sent) and _is_same(self._client, service["Spec"], previous):
            return self._with_version_of(service)
        return None

    def _lacks_new_build(self) -> bool:
        """Returns whether the service still runs an older build of its image, although the checked update was to
        give it the new build under the same image name.

        That happens if the leader has first updated the service by itself, to give it new secrets or configs.
        Comparing specs does not reveal it, as the image's name is the same.
        """
        from pyswarm.cli.deploy.planning.contents import compare_contents

        sent: ServiceSpec = self._change.body
        if not _has_files(sent) or dict(self._change.query).get("resolveImage") != "1":
            return False
        stack = (sent.get("Labels") or {}).get(STACK_LABEL, "")
        return sent["Name"] in compare_contents(self._client, stack, [], [sent["Name"]]).rebuilt


class FileUpdate(_ObjectCheck):
    """Sends an unanswered update of a secret or config again with the object's present ``Version.Index``, if the
    leader refuses the old index.

    A secret's content cannot be read to check the first attempt, but sending the same content twice does no harm.
    """

    def after_refusal(self, refusal: DaemonError, *, was_resent: bool) -> ChangeRequest | None:
        if was_resent and refusal.code == UpdateOutOfSequence.code:
            return self._with_version_of(self._read_object())
        return None


class BaselineUpdate(_ObjectCheck):
    """Checks whether an unanswered update of a volume's baseline was stored, by comparing the stored content with
    what was sent. The baseline records which files were sent to the volume.
    """

    def before_resend(self) -> AlreadyStored | None:
        content = self._client.get(self._change.path).get("Content", "")
        return AlreadyStored() if base64.b64decode(content) == self._change.body else None


def _run_of(job: Service) -> int:
    return job.get("JobStatus", {}).get("JobIteration", {}).get("Index", 0)


def _has_files(spec: ServiceSpec) -> bool:
    container = spec["TaskTemplate"]["ContainerSpec"]
    return bool(container.get("Secrets") or container.get("Configs"))


def _is_rolled_back(service: Service) -> bool:
    return (service.get("UpdateStatus") or {}).get("State", "").startswith("rollback")


def _specs_given(service: Service) -> list[ServiceSpec]:
    """Returns the specs that the service's last update may have sent: its present spec and, after a rollback, also
    the previous spec. The leader may roll a failed update back within seconds.
    """
    if _is_rolled_back(service) and service.get("PreviousSpec"):
        return [service["Spec"], service["PreviousSpec"]]
    return [service["Spec"]]


def _is_same(client: Client, stored: ServiceSpec, sent: ServiceSpec) -> bool:
    """Returns whether a service's ``stored`` spec is what sending the spec ``sent`` results in."""
    # Imported here, as it is slow to load and rarely needed.
    from pyswarm.cli.deploy.planning.spec_diff import differences

    network_names = {network["Id"]: network["Name"] for network in client.listed("networks")}
    return not differences(stored, _with_kept_options(stored, sent), network_names)


def _with_kept_options(stored: ServiceSpec, sent: ServiceSpec) -> ServiceSpec:
    """Returns the spec ``sent`` with the ``Pyswarm`` sections of ``stored`` where the spec or its ``TaskTemplate``
    has none itself. The swarm keeps such a section of options if an update lacks it.
    """
    template: TaskSpec = {"Pyswarm": stored["TaskTemplate"].get("Pyswarm", {}), **sent["TaskTemplate"]}
    return {"Pyswarm": stored.get("Pyswarm", {}), **sent, "TaskTemplate": template}
