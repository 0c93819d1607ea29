"""Warns of the edits in this machine's copies of live paths, and sends the edits that ``--send`` asks for.

``up`` never sends edits to a live path by itself, because the path may hold the application's data.
``live_baseline.py`` has the rules that say what an edit is.
"""

import base64
import os
import posixpath
from collections.abc import Collection, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import quote

import msgspec

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import failed
from pyswarm.cli.composefile.cluster.mounts.storage import Directory
from pyswarm.cli.composefile.cluster.mounts.walk import Found
from pyswarm.cli.deploy.storage.directories import live_baseline as rules
from pyswarm.cli.deploy.storage.directories.live_baseline import Edit, HostFile, LiveBaseline, LiveState, LocalFile
from pyswarm.cli.deploy.storage.directories.live_copies import LiveCopy, has_files, read_files
from pyswarm.cli.deploy.storage.directories.seeding import changes_archive, upload_pieces
from pyswarm.cli.deploy.storage.transfer import again_if_cut_off
from pyswarm.cli.parsing.typed_command import typed_path
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import emit
from pyswarm.cli.tasks.progress.operation import wait_ended
from pyswarm.common.command_lines import in_quotes, option, quoted_command
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import abridged, escaped
from pyswarm.common.types.baseline import BaselineInfo
from pyswarm.common.volumes.file_digests import ABSENT, DIRECTORY, Differences, Expected, packed, unpacked
from pyswarm.common.volumes.names import on_host

_MAX_NAMED = 5


class LiveEdits(NamedTuple):
    """The plan for this machine's copy of a ``./directory`` or file that services mount from a host: the warnings
    to print, the edited files to send, and the ``state`` to store, which lists the file versions that are not
    edits.
    """

    copy: LiveCopy
    warnings: Sequence[str] = ()
    #: The state to store, if it has changed.
    state: LiveState | None = None
    #: The digests of the files to send, by their names in the copy.
    sent: Mapping[bytes, bytes] = {}
    #: The directories that the host lacks for those files, by their names in the copy.
    new_directories: Sequence[bytes] = ()
    #: What the host must still have once its tasks have stopped, by the names in the recorded path.
    expected: Mapping[bytes, bytes] = {}


class _NotComparable(Exception):
    """This machine's copy of a project path cannot be compared with the host's path that the services mount. The
    text says why.
    """


def plan_live_edits(
    client: Client,
    copies: Sequence[LiveCopy],
    requested: Collection[str],
    node_names: Collection[str],
    command: str,
) -> list[LiveEdits]:
    """Compares this machine's ``copies`` of project paths, such as ``./conf``, with the paths that the services
    mount from their hosts. Returns the warnings about edits, and the files to send. Some copies are skipped, for
    example one that has no files, or is itself the path that the services mount.

    It changes nothing. ``requested`` are the local paths that ``--send`` names, ``node_names`` are the
    hostnames and IDs of all nodes, and ``command`` is ``up`` as the user has typed it. Raises
    CliError if a requested path cannot be sent.
    """
    requested_names: dict[str, list[bytes]] = {}
    for path in requested:
        copy = _copy_with(path, copies)
        name = os.fsencode(path.removeprefix(copy.local_path).lstrip("/"))
        requested_names.setdefault(copy.portable, []).append(name)
    plans = []
    for copy in copies:
        names = requested_names.get(copy.portable, [])
        if copy.is_new:
            if names:
                raise CliError(f"cannot send to {copy.ref} before it is recorded: run {in_quotes(command)} first")
            continue
        is_on_a_node = any(map(copy.is_on, node_names))
        if copy.is_on(copy.host) or not has_files(copy):
            continue
        # If no node is known to have the live path, this copy may be the path that the services mount.
        must_send = bool(names) and copy.host in node_names
        if is_on_a_node and not copy.record and not must_send:
            continue
        try:
            plans.append(_plan(client, copy, names, command, is_outdated_copy=is_on_a_node))
        except _NotComparable as exc:
            if names:
                raise CliError(f"cannot send to {copy.ref}, as {exc}: {_scp_advice(copy)}") from exc
            warning = f"{_not_sent(copy)}, and they cannot be looked for, as {exc}; {_scp_advice(copy)}"
            plans.append(LiveEdits(copy, [warning]))
    return plans


def apply_live_edits(client: Client, edits: LiveEdits) -> None:
    """Sends the planned files to the host's path, which restarts the tasks that mount them, and stores in the
    swarm which file versions no longer count as edits.

    Raises CliError.
    """
    if edits.state is None:
        return
    if edits.sent:
        again_if_cut_off(partial(_send, client, edits, edits.state))
    _store_if_possible(client, edits.copy, rules.with_accepted(edits.state, edits.sent))


def store_first_states(client: Client, copies: Iterable[LiveCopy]) -> None:
    """Stores the present versions of the files in this machine's ``copies`` of project paths, so that they do not
    count as edits later. Does so only for the paths on hosts that this ``up`` has begun to track.

    If a copy is itself the path that the services mount, only the time at which the tracking began is stored.
    """
    for copy in copies:
        if not copy.is_new:
            continue
        try:
            state = LiveState(_baseline_info(client, copy).created_at.timestamp())
            # On the host itself the files change all the time, and say nothing about other copies.
            if not copy.is_on(copy.host):
                state = rules.with_accepted(state, {name: file.digest for name, file in _read_copy(copy).items()})
        except _NotComparable:
            # The next ``up`` warns that the copy cannot be compared.
            continue
        _store_if_possible(client, copy, state)


def _copy_with(path: str, copies: Iterable[LiveCopy]) -> LiveCopy:
    """Returns the innermost of the ``copies`` (this machine's versions of project paths that services mount from a
    host) that contains a path which ``--send`` names. Raises CliError if there is none, or if the path does not
    exist.
    """
    containing = [copy for copy in copies if is_within(path, copy.local_path)]
    if not containing:
        raise CliError(f"--send {path}: that is in no path which has stayed on a host when the project moved in")
    if not os.path.lexists(path):
        raise CliError(f"--send {path}: no such file or directory")
    return max(containing, key=lambda copy: len(copy.local_path))


def _plan(
    client: Client, copy: LiveCopy, requested: Sequence[bytes], command: str, *, is_outdated_copy: bool
) -> LiveEdits:
    """Compares this machine's copy of a project path with the host's path that the services mount. Returns the
    warnings, the ``requested`` files to send, and the file versions that do not count as edits, if they must be
    stored.

    ``is_outdated_copy`` says that this machine is another node, and has the copy at the same path as the host. The
    services are then taken to have mounted this very copy, before their data moved.
    """
    info = _baseline_info(client, copy)
    stored = _baseline_of(info).paths.get(copy.portable)
    state = stored or LiveState(info.created_at.timestamp())
    if is_outdated_copy:
        # The application has written here too, so the versions that other copies had say nothing.
        state = LiveState(state.moved_at_s)
    local = _read_copy(copy)
    named_files = [name for name in requested if name in local]
    on_host = _host_files(client, copy, local, [*rules.names_to_compare(state, local), *named_files], state)
    edits, new_state = rules.find_edits(state, local, on_host)
    if is_outdated_copy:
        # The files that the host lacks are those that the application has removed since.
        edits = [edit for edit in edits if on_host[edit.name].digest != ABSENT]
        new_state = stored or state

    sent = [name for name in named_files if on_host[name].digest != local[name].digest]
    warnings = []
    named_directories = [name for name in requested if name not in local]
    for directory in named_directories:
        names = _edits_below(copy, directory, edits, named_files, command)
        sent += names
        if not names:
            warnings.append(
                f"{copy.portable_of(directory)} has no edits to send; name a file to send it in any case"
            )
    if unsent := [edit for edit in edits if edit.name not in sent]:
        warnings.append(_warning(copy, unsent, command))
    plan = LiveEdits(copy, warnings)
    if sent:
        plan = _with_sent(plan, {name: local[name].digest for name in sorted(sent)}, named_files, on_host)
    return plan._replace(state=new_state if sent or new_state != stored else None)


def _edits_below(
    copy: LiveCopy, directory: bytes, edits: Sequence[Edit], named_files: Collection[bytes], command: str
) -> list[bytes]:
    """Returns the names of the edited files in a directory that ``--send`` names.

    Raises CliError if one of them would replace the host's own version, unless the user has named that file too.
    """
    below = [edit for edit in edits if not directory or edit.name.startswith(directory + b"/")]
    conflicts = [name for name in rules.conflicts_in(below) if name not in named_files]
    if conflicts:
        raise CliError(
            f"{copy.ref} has its own version of {_shown(copy, conflicts)}, which may be the application's data: "
            f"name each file that is to be replaced, as in {_send_command(command, copy, conflicts[:1])}"
        )
    return [edit.name for edit in below]


def _with_sent(
    plan: LiveEdits, sent: Mapping[bytes, bytes], named_files: Collection[bytes], on_host: Mapping[bytes, HostFile]
) -> LiveEdits:
    """Returns the plan with the files to send, the directories that they need, and the digests that the host must
    still have.

    Raises CliError if the host has a directory in place of a file, or something else in place of a directory.
    """
    copy = plan.copy
    directories = sorted({parent for name in sent for parent in _parents(name)})
    for name in directories:
        if on_host[name].digest not in (ABSENT, DIRECTORY):
            raise CliError(f"cannot send to {copy.ref}: {copy.portable_of(name)} is no directory there")
    for name in sent:
        if on_host[name].digest == DIRECTORY:
            raise CliError(f"cannot send to {copy.ref}: {copy.portable_of(name)} is a directory there")
    # A file that the user has named is replaced even if the application writes to it when it stops.
    checked = [*directories, *(name for name in sent if name not in named_files)]
    expected = _with_parents({copy.name_in_record(name): on_host[name].digest for name in checked})
    new_directories = [name for name in directories if on_host[name].digest == ABSENT]
    return plan._replace(sent=sent, new_directories=new_directories, expected=expected)


def _send(client: Client, edits: LiveEdits, state: LiveState) -> None:
    """Uploads the planned files to the host, which writes them while the tasks that mount them are stopped.

    Raises CliError.
    """
    copy = edits.copy
    emit(
        escaped(f"Sending {_shown(copy, list(edits.sent))} to {copy.ref}, which restarts the tasks that mount it")
    )
    names = [*edits.new_directories, *edits.sent]
    try:
        files = [_archive_entry(copy, name) for name in names]
    except OSError as exc:
        raise CliError(f"cannot read {exc.filename}: {exc.strerror}") from exc
    expected = packed(Expected(dict(edits.expected), [copy.name_in_record(name) for name in names]))
    try:
        while (info := _baseline_info(client, copy)).operation_id:
            wait_ended(client, client.get(f"/pyswarm/operations/{info.operation_id}"))
        operation = _post_state(client, "sync", copy, info, state)
    except _NotComparable as exc:
        raise CliError(f"cannot send to {copy.ref}, as {exc}") from exc
    except DaemonError as exc:
        raise failed(f"failed to send to {copy.ref}", exc) from exc
    directory = Directory(copy.local_path, copy.portable, copy.record, inner=(), missing=None)
    if upload_pieces(client, operation, changes_archive(directory, expected, files))["Result"]:
        raise CliError(f"nothing was sent, as the files in {copy.ref} have changed meanwhile: run 'up' again")


def _archive_entry(copy: LiveCopy, name: bytes) -> Found:
    """Returns the name, local path, mode and ``lstat`` result of the file ``name`` below ``copy.local_path``, from
    which its member in a tar archive is made.
    """
    path = copy.local_path_of(name)
    status = os.lstat(path)
    return Found(os.fsdecode(name), path, status.st_mode, status)


def _read_copy(copy: LiveCopy) -> dict[bytes, LocalFile]:
    try:
        return read_files(copy)
    except ValueError as exc:
        raise _NotComparable(str(exc)) from exc


def _host_files(
    client: Client, copy: LiveCopy, local: Mapping[bytes, LocalFile], names: Sequence[bytes], state: LiveState
) -> dict[bytes, HostFile]:
    """Returns what the host has in its version of the project path ``copy``, at these ``names`` and at the
    directories above them: each digest, and whether the file was modified since ``state.moved_at_s``. Raises
    _NotComparable if the host cannot say.
    """
    if not names:
        return {}
    wanted = _with_parents({name: local[name].digest for name in names})
    in_record = _with_parents({copy.name_in_record(name): digest for name, digest in wanted.items()})
    try:
        answer = client.post(_route(copy, "compare"), packed(Expected(in_record, since_s=state.moved_at_s)))
        differences = unpacked(base64.b64decode(answer["Differences"]), Differences)
    except (DaemonError, InvalidArgument) as exc:
        raise _NotComparable(f"{copy.host} cannot compare it ({exc})") from exc
    on_host = {}
    for name, digest in wanted.items():
        host_name = copy.name_in_record(name)
        on_host[name] = HostFile(differences.digests.get(host_name, digest), host_name in differences.modified)
    return on_host


def _parents(name: bytes) -> list[bytes]:
    """Returns the directories above a relative name, without the top."""
    parents = []
    while name := posixpath.dirname(name):
        parents.append(name)
    return parents


def _with_parents(digests: Mapping[bytes, bytes]) -> dict[bytes, bytes]:
    """Returns the digests with an entry for each directory above their names.

    A host looks only into the directories that it is asked about.
    """
    return {parent: DIRECTORY for name in digests for parent in _parents(name)} | dict(digests)


def _route(copy: LiveCopy, action: str) -> str:
    return f"/pyswarm/volumes/{quote(on_host(copy.host, copy.record), safe='')}/{action}"


def _baseline_info(client: Client, copy: LiveCopy) -> BaselineInfo:
    """Fetches what the swarm has stored about the files of the tracked host path ``copy.record``: the serialized
    ``LiveBaseline``, its version number, and any operation in progress. Raises _NotComparable if the path is not
    tracked or the data cannot be fetched.
    """
    if not copy.record:
        raise _NotComparable("the swarm keeps no record of that path")
    try:
        return msgspec.convert(client.get(_route(copy, "baseline")), BaselineInfo)
    except DaemonError as exc:
        raise _NotComparable(str(exc)) from exc


def _baseline_of(info: BaselineInfo) -> LiveBaseline:
    """Decodes the stored list of the file versions of a host path that do not count as edits. A list that cannot
    be read counts as empty, and is replaced.
    """
    try:
        return unpacked(info.content, LiveBaseline)
    except InvalidArgument:
        return LiveBaseline()


def _post_state(client: Client, action: str, copy: LiveCopy, info: BaselineInfo, state: LiveState) -> Any:
    """Posts the stored list of a host path's unedited file versions, with ``state`` as the part for the project
    path ``copy``, and returns the answer. The ``action`` ``baseline`` only stores the list, and ``sync`` also
    begins an upload of files.
    """
    baseline = LiveBaseline({**_baseline_of(info).paths, copy.portable: state})
    return client.post(_route(copy, action), packed(baseline), version=str(info.version))


def _store_if_possible(client: Client, copy: LiveCopy, state: LiveState) -> None:
    """Stores in the swarm which file versions of the project path ``copy`` do not count as edits. A failure is
    ignored, as the next ``up`` then compares the same files again.
    """
    try:
        _post_state(client, "baseline", copy, _baseline_info(client, copy), state)
    except (_NotComparable, DaemonError):
        return


def _not_sent(copy: LiveCopy) -> str:
    """Returns the first words of a warning that the local edits in a project path, such as ``./conf``, are not
    sent to the host that has its data.
    """
    return f"edits in {copy.portable} are not sent, as it is live data at {copy.ref}"


def _warning(copy: LiveCopy, edits: Sequence[Edit], command: str) -> str:
    """Returns the warning that names the edits, and the command that sends them or the first few of them."""
    names, conflicts = [edit.name for edit in edits], rules.conflicts_in(edits)
    if len(names) > _MAX_NAMED and not conflicts:
        suggested = [b""]
    else:
        suggested = sorted(names, key=lambda name: name in conflicts)[:_MAX_NAMED]
    replaced = [name for name in suggested if name in conflicts]
    which = f"the first {_MAX_NAMED}" if len(names) > _MAX_NAMED and conflicts else "that"
    caveat = f", which replaces the host's own version of {_shown(copy, replaced)}" if replaced else ""
    return (
        f"{_not_sent(copy)}: this copy has changed {_shown(copy, names)}; to copy {which} and restart the tasks, "
        f"run {_send_command(command, copy, suggested)}{caveat}"
    )


def _send_command(command: str, copy: LiveCopy, names: Iterable[bytes]) -> str:
    return quoted_command(command, *(option("--send", copy.portable_of(name)) for name in names))


def _scp_advice(copy: LiveCopy) -> str:
    suffix = "/FILE" if os.path.isdir(copy.local_path) else ""
    return f"copy an edit with {quoted_command('scp', typed_path(copy.local_path + suffix), copy.ref + suffix)}"


def _shown(copy: LiveCopy, names: Sequence[bytes]) -> str:
    """Returns the first few of the file ``names``, as a list for a message. An empty name stands for the project
    path ``copy`` itself.
    """
    return abridged(
        [name.decode(errors="replace") or posixpath.basename(copy.portable) for name in names], _MAX_NAMED
    )
