"""Sends the edits in a project's writable directories to their volumes. ``baseline.py`` decides which edits are
sent.
"""

from __future__ import annotations

import base64
import os
import posixpath
from collections.abc import Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, NamedTuple
from urllib.parse import quote

import msgspec
from msgspec.structs import replace

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import failed
from pyswarm.cli.composefile.cluster.mounts.storage import INNER_LABEL, Directory
from pyswarm.cli.deploy.storage.directories import baseline as rules
from pyswarm.cli.deploy.storage.directories.baseline import DirectoryBaseline, EditDecision
from pyswarm.cli.deploy.storage.directories.scan import Scan, scan
from pyswarm.cli.deploy.storage.directories.seeding import changes_archive, upload_pieces
from pyswarm.cli.deploy.storage.transfer import TransferCutOff
from pyswarm.cli.parsing.typed_command import typed_compose, typed_path
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.messages import warn_last
from pyswarm.cli.shared.output import emit
from pyswarm.cli.specs.mode import is_job, mode_of
from pyswarm.cli.tasks.progress.operation import wait_ended
from pyswarm.common.command_lines import quoted_command
from pyswarm.common.docker.escaped_braces import unescaped
from pyswarm.common.errors import InvalidArgument, UpdateOutOfSequence
from pyswarm.common.system import strict_path
from pyswarm.common.text import abridged, escaped
from pyswarm.common.types.baseline import MAX_BASELINE_BYTES, BaselineInfo
from pyswarm.common.volumes.file_digests import ABSENT, DIRECTORY, Differences, Expected, packed, unpacked

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Service
    from pyswarm.cli.api.types.specs import ServiceSpec

#: How often a volume is compared and written to while containers keep changing it.
_ATTEMPTS = 3
_MAX_LISTED = 50


class Edits(NamedTuple):
    """The plan for one project directory, such as ``./data``: the edited files that ``up`` sends to its volume,
    the baseline to store, and the warnings.

    ``content`` is the serialized baseline, and is empty if nothing has changed. ``version`` is the version number
    of the stored baseline that it replaces. ``users`` are the services that mount the volume, and ``reruns`` are
    the job services among them that have not run with its new files.
    """

    directory: Directory
    warnings: list[str]
    decision: EditDecision = EditDecision(DirectoryBaseline())
    local: Scan = Scan({}, {})
    content: bytes = b""
    version: int = 0
    users: tuple[str, ...] = ()
    reruns: tuple[str, ...] = ()

    def lines(self) -> Iterator[str]:
        """Yields the lines in which ``compose diff`` lists the files that would be sent."""
        if not self.decision.sent:
            return
        restarts = f", and restart {', '.join(self.users)}" if self.users else ""
        yield f"~ volume {self.directory.volume}: send from {self.directory.portable}{restarts}"
        for name in self.decision.sent[:_MAX_LISTED]:
            is_new = self.decision.baseline.files[name].in_volume == ABSENT
            yield f"    {'+' if is_new else '~'} {escaped(rules.shown(name))}"
        if (more := len(self.decision.sent) - _MAX_LISTED) > 0:
            yield f"    and {more} more"


def mounted_volumes(spec: ServiceSpec) -> set[str]:
    """Returns the names of the volumes that a service's spec mounts."""
    mounts = spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or ()
    return {mount.get("Source", "") for mount in mounts if mount["Type"] == "volume"}


class Editor:
    """Plans and sends the edits in a project's directories to their volumes. All methods raise CliError.

    ``deployed`` are the project's services, and ``keys`` are their names in the Compose files, both by their names
    in the swarm. With ``resend`` a volume also gets the files of which it has an earlier version. With ``keep``
    nothing is sent.
    """

    def __init__(
        self,
        client: Client,
        deployed: Mapping[str, Service],
        keys: Mapping[str, str],
        *,
        resend: bool = False,
        keep: bool = False,
    ) -> None:
        self._client = client
        self._deployed = deployed
        self._keys = keys
        self._resend = resend
        self._keep = keep

    def plan(self, directory: Directory, *, is_new: bool = False) -> Edits:
        """Compares a project directory with its volume and with the swarm's record of the files that were sent
        there, and returns which edits to send. It changes nothing.

        ``is_new`` says that the volume was just filled, and that no container has seen it. If edits cannot be
        sent, the result usually has only a warning that says why.
        """
        is_present = strict_path.is_file if directory.file_name else strict_path.is_dir
        if not is_new and not is_present(directory.path):
            return Edits(directory, [])
        try:
            info = self._baseline_info(directory)
        except DaemonError as exc:
            # The volume is missing, or several hosts have a volume of that name.
            if exc.status not in (400, 404):
                raise
            return _unsent_edits(directory, str(exc))
        try:
            stored = unpacked(info.content, DirectoryBaseline) if info.content and not is_new else None
        except InvalidArgument as exc:
            return _unsent_edits(directory, str(exc))
        try:
            local = scan(directory)
        except (OSError, ValueError) as exc:
            why = f"{exc.filename}: {exc.strerror}" if isinstance(exc, OSError) else str(exc)
            return Edits(directory, []) if stored and stored.data else _unsent_edits(directory, why)
        if stored is None:
            return self._plan_first_baseline(directory, info, local, is_new)
        if stored.data or (not self._resend and rules.is_unchanged(stored, local.entries, info.epoch)):
            return self._plan_for(directory, info, local, stored, EditDecision(stored))
        if info.operation_id:
            wait_ended(self._client, self._client.get(f"/pyswarm/operations/{info.operation_id}"))
            return self.plan(directory)
        expected = Expected(rules.to_compare(stored, local.entries, resend=self._resend))
        try:
            found = self._compare(directory, expected).digests
        except DaemonError as exc:
            raise failed(f"cannot compare {directory.portable} with its volume on {info.hostname}", exc) from exc
        decision = rules.decide(stored, local.entries, found, info.epoch, resend=self._resend)
        if decision.sent and self._keep:
            return _unsent_edits(
                directory, "its services are not to be restarted; a plain 'compose up' sends them"
            )
        return self._plan_for(directory, info, local, stored, decision)

    def apply(self, edits: Edits) -> None:
        """Sends the planned files to the directory's volume, which restarts the tasks that use it, and stores the
        baseline.

        If the volume or its baseline has changed meanwhile, or the upload was cut off, the edits are planned and
        sent again, up to ``_ATTEMPTS`` times in all.
        """
        directory = edits.directory
        for attempt in range(1, _ATTEMPTS + 1):
            try:
                if self._try_to_apply(edits):
                    return
            except TransferCutOff:
                if attempt == _ATTEMPTS:
                    raise
            except DaemonError as exc:
                if exc.code != UpdateOutOfSequence.code and not self._baseline_info(directory).operation_id:
                    raise failed(f"failed to update volume {directory.volume}", exc) from exc
            earlier = edits
            edits = self.plan(directory)
            warn_last([escaped(warning) for warning in edits.warnings if warning not in earlier.warnings])
        raise CliError(f"volume {directory.volume} keeps changing, so nothing was sent: run this command again")

    def record_new(self, directories: Iterable[Directory]) -> None:
        """Stores, for each directory whose volume was just filled, the record of the files that were sent. It
        later tells the user's edits from the containers' writes.
        """
        for directory in directories:
            edits = self.plan(directory, is_new=True)
            warn_last([escaped(warning) for warning in edits.warnings])
            self.apply(edits)

    def _try_to_apply(self, edits: Edits) -> bool:
        """Makes one attempt to send the edited files to the volume, and to store the record of the files that were
        sent. Returns True on success.

        Returns False if nothing was written, because the volume has changed since it was compared.
        """
        directory, decision = edits.directory, edits.decision
        if not decision.sent:
            if edits.content:
                self._post(directory, "baseline", edits.content, edits.version)
            return True
        operation = self._post(directory, "sync", edits.content, edits.version)
        count = f"{len(decision.sent)} file{'s' if len(decision.sent) > 1 else ''}"
        restarts = f", which restarts {', '.join(edits.users)}" if edits.users else ""
        emit(f"Updating volume {directory.volume} from {directory.portable} ({count}){restarts}")
        expected = packed(Expected(decision.expected, decision.sent))
        pieces = changes_archive(directory, expected, [edits.local.found[name] for name in decision.sent])
        if upload_pieces(self._client, operation, pieces)["Result"]:
            return False
        # If the stored baseline differs, another client has seen the files in the volume already.
        if (info := self._baseline_info(directory)).content == edits.content:
            self._post(directory, "baseline", _packed_baseline(rules.written(decision.baseline)), info.version)
        return True

    def _plan_first_baseline(self, directory: Directory, info: BaselineInfo, local: Scan, is_new: bool) -> Edits:
        """Returns the plan for a directory whose volume has no baseline yet. The plan stores a first baseline, if
        possible, and sends nothing.
        """
        found = Differences()
        if not rules.is_empty(local.entries):
            digests = {b"": DIRECTORY, **{name: entry.digest for name, entry in local.entries.items()}}
            since_s = None if is_new else info.created_at.timestamp()
            try:
                found = self._compare(directory, Expected(digests, since_s=since_s))
            except DaemonError as exc:
                return _unsent_edits(directory, f"its volume on {info.hostname} cannot be compared yet: {exc}")
        elif not is_new:
            # No baseline is stored for an empty directory, because another clone may have the files.
            return Edits(directory, [])
        # A volume that a user has restored lacks the label, and its files are all older than itself.
        is_original = info.is_original and INNER_LABEL in info.labels
        first = rules.first(local.entries, found, info.epoch, is_original=is_original)
        edits = self._plan_for(directory, info, local, None, EditDecision(first))
        if first.data and not is_new:
            return edits._replace(warnings=[self._data_warning(directory, info, first)])
        return edits

    def _plan_for(
        self,
        directory: Directory,
        info: BaselineInfo,
        local: Scan,
        stored: DirectoryBaseline | None,
        decision: EditDecision,
    ) -> Edits:
        """Returns the plan that carries out the ``decision`` on which of a directory's edits are sent to its
        volume, with its warnings and the services that it restarts.
        """
        users = {}
        for name, service in self._deployed.items():
            if directory.volume in mounted_volumes(service["Spec"]):
                users[name] = service
        jobs = {name: service for name, service in users.items() if is_job(mode_of(service["Spec"]))}
        runs = {job["ID"]: job["Spec"]["TaskTemplate"].get("ForceUpdate", 0) for job in jobs.values()}
        if decision.sent:
            decision = decision._replace(baseline=replace(decision.baseline, jobs=runs))
        reruns = [name for name, job in jobs.items() if decision.baseline.jobs.get(job["ID"]) == runs[job["ID"]]]
        content = _packed_baseline(decision.baseline) if decision.sent or decision.baseline != stored else b""
        if len(content) > MAX_BASELINE_BYTES:
            return _unsent_edits(directory, "the list of its files is too long")
        warnings = list(_warnings(directory, decision))
        if _has_edits_beside_data(local, decision.baseline):
            warnings.insert(0, self._data_warning(directory, info, decision.baseline))
        user_names = tuple(sorted(users))
        return Edits(directory, warnings, decision, local, content, info.version, user_names, tuple(reruns))

    def _data_warning(self, directory: Directory, info: BaselineInfo, baseline: DirectoryBaseline) -> str:
        """Returns the warning that a directory's edits are not sent, as its volume holds the containers' data.

        The warning has the command that copies a file there. A mounted file cannot be replaced in that way.
        """
        ref = f"{info.hostname}/{directory.volume}"
        if directory.file_name:
            removal = quoted_command("pyswarm volume rm", ref)
            remedy = f"to start again from your copy, remove its services and run {removal}"
        else:
            source = typed_path(os.path.join(directory.path, "FILE"))
            copy = quoted_command(typed_compose(), "cp", source, self._writable_place(directory))
            remedy = f"copy a file into it with {copy}"
        return (
            f"edits in {directory.portable} are not sent: its volume {ref} is data, as {baseline.data}; {remedy}"
        )

    def _writable_place(self, directory: Directory) -> str:
        """Returns ``SERVICE:PATH/FILE`` for ``compose cp``, for a service that can write to the directory's
        volume.

        Jobs come last, as ``compose cp`` needs a task that runs. Without such a service, the result is the
        placeholder ``SERVICE:PATH``.
        """
        services = [(name, self._deployed[name]["Spec"]) for name in self._keys if name in self._deployed]
        for name, spec in sorted(services, key=lambda service: is_job(mode_of(service[1]))):
            for mount in spec["TaskTemplate"]["ContainerSpec"].get("Mounts") or ():
                if mount.get("Source") == directory.volume and not mount.get("ReadOnly"):
                    return f"{self._keys[name]}:{posixpath.join(unescaped(mount['Target']), 'FILE')}"
        return "SERVICE:PATH"

    def _baseline_info(self, directory: Directory) -> BaselineInfo:
        return msgspec.convert(self._client.request("GET", _route(directory, "baseline")), BaselineInfo)

    def _post(self, directory: Directory, action: str, content: bytes, version: int = 0) -> Any:
        return self._client.post(_route(directory, action), content, version=str(version))

    def _compare(self, directory: Directory, expected: Expected) -> Differences:
        """Has the volume's node compare the volume with the expected digests, and returns the differences."""
        answer = self._post(directory, "compare", packed(expected))
        try:
            return unpacked(base64.b64decode(answer["Differences"]), Differences)
        except InvalidArgument as exc:
            raise CliError(f"cannot compare {directory.portable} with its volume: {exc}") from exc


def _route(directory: Directory, action: str) -> str:
    return f"/pyswarm/volumes/{quote(directory.volume)}/{action}"


def _packed_baseline(baseline: DirectoryBaseline) -> bytes:
    """Serializes a baseline. If it would be too large to store, the digests of its files' earlier versions are
    left out.
    """
    content = packed(baseline)
    return content if len(content) <= MAX_BASELINE_BYTES else packed(rules.without_history(baseline))


def _unsent_edits(directory: Directory, why: str) -> Edits:
    """Returns a plan that sends nothing, and warns that the directory's edits are not sent."""
    return Edits(directory, [f"edits in {directory.portable} are not sent: {why}"])


def _has_edits_beside_data(local: Scan, baseline: DirectoryBaseline) -> bool:
    """Returns whether the volume counts as the containers' data, and the client's directory has edits that it
    lacks.
    """
    if not baseline.data or rules.is_empty(local.entries):
        return False
    return rules.fingerprint(local.entries) != baseline.fingerprint


def _warnings(directory: Directory, decision: EditDecision) -> Iterator[str]:
    """Yields a warning for each kind of edit that does not reach the volume, with the names of the files."""
    baseline, portable = decision.baseline, directory.portable
    for names, text in (
        (decision.kept, "not sent, as containers have their own"),
        (
            decision.withheld,
            "not sent, as they may be data: they are new beside a file that containers have made too; "
            "once you remove your copy of that file, they are sent",
        ),
        (decision.blocked, "not sent, as the volume has directories there; remove those with 'compose exec'"),
        (decision.leftovers, "removed here, but left in the volume; remove them with 'compose exec'"),
        (rules.outdated(baseline), "the volume has earlier versions; 'compose up --force-recreate' sends these"),
    ):
        if names:
            yield f"{portable}: {text}: {abridged([rules.shown(name) for name in names])}"
