"""Checks secrets, configs and the references to them. Pure; error texts are Docker's where Docker has one."""

import re
from collections.abc import Iterator
from itertools import pairwise

from msgspec.structs import replace

from pyswarm.common.docker.file_limits import MAX_OWNER, max_bytes, wrong_size
from pyswarm.common.docker.object_names import check_file_name
from pyswarm.common.docker.secrets_configs import FileUse, file_uses, kind_of_file
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.text import excerpt
from pyswarm.common.types import ConfigSpec, ContainerSpec, Driver, SecretSpec
from pyswarm.manager.control.validate.labels import check_driver_options, check_labels

MAX_MODE = 0o777

_OWNER = re.compile(r"[0-9]{1,10}")


def check_file_spec(spec: SecretSpec | ConfigSpec) -> None:
    """Raises InvalidArgument if a secret or config has an invalid name, labels, template driver or size. No error
    text contains any of the payload.
    """
    kind = kind_of_file(spec)
    if not spec.name:
        raise InvalidArgument("name must be provided")
    check_file_name(spec.name)
    check_labels(spec.labels)
    _check_templating(spec.templating)
    if not 0 < len(spec.data) <= max_bytes(kind):
        raise InvalidArgument(wrong_size(kind))


def _check_templating(driver: Driver | None) -> None:
    """Refuses unknown template drivers. Docker Swarm accepts them, and the tasks fail later."""
    if driver is None:
        return
    if driver.name != "golang":
        raise InvalidArgument(f'invalid template driver "{excerpt(driver.name)}": golang is the only one there is')
    check_driver_options(driver.options)


def check_file_update(old: SecretSpec | ConfigSpec, new: SecretSpec | ConfigSpec) -> None:
    """Raises InvalidArgument if an update of a secret or config changes its name, changes its template driver
    without giving content, or has an invalid spec. The content may be left out.
    """
    if new.name != old.name or (not new.data and new.templating not in (None, old.templating)):
        raise InvalidArgument("only updates to Labels and Data are allowed")
    check_file_spec(new if new.data else replace(new, data=b"-"))


def check_references(spec: ContainerSpec) -> None:
    """Raises InvalidArgument if a container's secrets and configs have an invalid target, owner or mode, or if two
    of them have conflicting paths.
    """
    uses = file_uses(spec)
    for use in uses:
        _check_reference(use)
    conflict = next(_conflicts(uses), None)
    if conflict is None:
        return
    first, second, path = conflict
    if first.kind == second.kind:
        names = f"{first.kind} references '{first.name}' and '{second.name}'"
    else:
        names = f"references to {first.kind} '{first.name}' and {second.kind} '{second.name}'"
    raise InvalidArgument(f"{names} have a conflicting target: '{path}'")


def _check_reference(use: FileUse) -> None:
    if not use.id or not use.name:
        raise InvalidArgument(f"malformed {use.kind} reference")
    if not use.file.name:
        raise InvalidArgument(f"malformed file {use.kind} reference, invalid target file name provided")
    shown = ascii(use.file.name[:200])
    try:
        _ = use.path
    except ValueError as exc:
        raise InvalidArgument(f"invalid target {shown} of {use.kind} {use.name}: {exc}") from exc
    for what, owner in (("uid", use.file.uid), ("gid", use.file.gid)):
        if not _OWNER.fullmatch(owner) or int(owner) > MAX_OWNER:
            raise InvalidArgument(
                f"invalid {what} {owner[:40]!a} of {use.kind} {use.name}: "
                f"it must be a number from 0 to {MAX_OWNER}"
            )
    if not 0 <= use.file.mode <= MAX_MODE:
        raise InvalidArgument(
            f"invalid mode {use.file.mode:#o} of {use.kind} {use.name}: it must be from 0000 to {MAX_MODE:04o}"
        )


def _conflicts(uses: tuple[FileUse, ...]) -> Iterator[tuple[FileUse, FileUse, str]]:
    """Yields pairs of secrets or configs that have the same path in the container, or of which the first would be
    the second's folder. The third item is the first's path.
    """
    # Sorted by the parts of their paths, a folder comes right before what is in it.
    placed = sorted(((tuple(use.path.split("/")), use) for use in uses), key=lambda pair: pair[0])
    for (path, use), (other_path, other) in pairwise(placed):
        if other_path[: len(path)] == path:
            yield use, other, "/".join(path)
