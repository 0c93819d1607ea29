"""Decides when a project's restore takes another swarm's backups from a read-only store, and which volume gets
which. Pure.

1. A backup belongs to the volume with the same name, or to the volume of the same ``VOLUME`` of an image. If
   either swarm has such a volume on several hosts, the hostnames must be equal too.
2. A restore takes all backups from one swarm, as data of two swarms does not fit together.
3. A new deployment is backed up within minutes, while it is still empty. So if a project's services and volumes
   were all made in the last day, the read-only store goes first, even if no volume can get one of its backups. If
   no such store has a backup of the project, as under a wrong name, the restore is refused.
4. Once the volumes have been restored, this swarm's own backups go first.
5. In any other case, the user has to choose. The other swarm's old data never stands in for a missing backup.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.types.backup import Backup, BackupSpec
from pyswarm.common.types.project_data import Part, ProjectRestoreRequest
from pyswarm.common.types.volume import ImageMount, VolumeSpec
from pyswarm.common.volumes.names import is_path, on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.ownership import stacks_in
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backupstores.choice import find_store, stores_of
from pyswarm.manager.volume_data.projects import data
from pyswarm.manager.volume_data.projects.predecessor_backups import is_mounted_by, short_id

NEW_FOR = timedelta(days=1)


class ForeignBackups(NamedTuple):
    """The backups in read-only stores that a caller may see, oldest first, at the time ``now``."""

    backups: Sequence[Backup]
    now: datetime


class StoreMatch(NamedTuple):
    """What the read-only store ``store`` has for a project."""

    store: str
    #: The backups for each volume that has any, oldest first, by the volume's ID.
    backups: dict[str, list[Backup]]
    #: The newest backup of each of the other swarm's volumes that no volume of the project gets.
    unmatched: list[Backup]


def choose_store(
    view: View, project: str, request: ProjectRestoreRequest, foreign: ForeignBackups, *, has_own: bool
) -> StoreMatch | None:
    """Returns the read-only store from which a project is restored, or None for this swarm's own backups.
    ``has_own`` says whether any own backup fits the request. Of several stores, that with the newest backup wins.

    Raises FailedPrecondition if the user has to choose, or has named a store that is not read-only.
    """
    in_time = [b for b in foreign.backups if request.at is None or b.made_at <= request.at]
    usable = [backup for backup in in_time if backup.is_good]
    if request.store:
        if not find_store(view, request.store).is_read_only:
            raise FailedPrecondition(f"backup store {request.store} has this swarm's backups: leave out --from")
        return _match(view, project, request.store, usable)
    if request.backups or request.replaced or (has_own and request.at is not None):
        return None
    volumes, for_own = data.volumes_of(view, project), f"{option('--at', '0s')} for this swarm's"
    # A volume that has moved has a new record, so the services have to be new too.
    created = [service.created_at for service in data.services_of(view, project)]
    created += [volume.created_at for volume in volumes]
    is_new = all(foreign.now - created_at <= NEW_FOR for created_at in created)
    match = _newest_match(view, project, usable) or _newest_match(view, project, in_time)
    if match is None:
        is_restored = any(volume.replacement for volume in volumes)
        if stores_of(view).read_only and is_new and has_own and not is_restored:
            raise FailedPrecondition(
                f"no backup of {project} was found in a read-only store, and this swarm's backups may be of empty "
                f"volumes: check the name and 'pyswarm backup store ls', or add {for_own} backups"
            )
        return None
    places = [_place(backup.spec) for backup in match.unmatched]
    concerned = [volume for volume in volumes if volume.id in match.backups or _place(volume.spec) in places]
    restored = [volume for volume in concerned if volume.replacement is not None]
    if is_new and not (has_own and restored):
        return match
    if has_own and restored == concerned:
        return None
    for_store = f"{option('--from', match.store)} for those of the store"
    if not has_own:
        raise FailedPrecondition(
            f"this swarm has no usable backup of {project}, and only the read-only store {match.store} has "
            f"some: add {for_store}"
        )
    raise FailedPrecondition(
        f"both this swarm and the read-only store {match.store} have backups of {project}: add {for_store}, or "
        f"{for_own}"
    )


def _newest_match(view: View, project: str, backups: Sequence[Backup]) -> StoreMatch | None:
    """Returns what the store with the project's newest backup has for the project, or None if no store has one."""
    matches = (_match(view, project, store, backups) for store in sorted({b.repository.store for b in backups}))
    return max((found for found in matches if found.backups or found.unmatched), key=_newest_at, default=None)


def _newest_at(match: StoreMatch) -> datetime:
    return max(backup.made_at for own in (*match.backups.values(), match.unmatched) for backup in own)


def _place(spec: BackupSpec | VolumeSpec) -> ImageMount | str:
    """Returns what a volume has in common with its counterpart in another swarm."""
    return spec.name if spec.image_mount is None else replace(spec.image_mount, service_id="")


def _match(view: View, project: str, store: str, backups: Sequence[Backup]) -> StoreMatch:
    """Returns which of a store's backups each of the project's volumes may get, by rule 1."""
    by_place: dict[ImageMount | str, dict[str, list[Backup]]] = defaultdict(lambda: defaultdict(list))
    for own in records.by_volume(b for b in backups if b.repository.store == store).values():
        # A volume may have moved, so its newest backup says where it was.
        spec = own[-1].spec
        if not is_path(spec.name) or project in stacks_in(spec.labels):
            by_place[_place(spec)][spec.hostname] += own
    for by_host in by_place.values():
        for own in by_host.values():
            own.sort(key=lambda backup: backup.made_at)
    volumes, matched = data.volumes_of(view, project), {}
    places = [_place(volume.spec) for volume in volumes]
    for volume, place in zip(volumes, places, strict=True):
        by_host = by_place[place]
        is_only = len(by_host) == 1 and places.count(place) == 1
        hostname = next(iter(by_host)) if is_only else hostname_of(view, volume)
        # With one volume here and several there, an equal hostname may be chance.
        if hostname in by_host and (is_only or places.count(place) > 1):
            matched[volume.id] = by_host.pop(hostname)
    services = data.services_of(view, project)
    newest = (own[-1] for by_host in by_place.values() for own in by_host.values())
    unmatched = [b for b in newest if is_path(b.spec.name) or any(is_mounted_by(s.spec, b) for s in services)]
    return StoreMatch(store, matched, unmatched)


def left_out(view: View, project: str, match: StoreMatch) -> Iterator[Part]:
    """Yields the entries for a restore's plan that name the backups which no volume gets, each with the command
    that restores it. The newest backup comes first, and the commands name different volumes while there are any.
    """
    volumes = [volume for volume in data.volumes_of(view, project) if volume.id not in match.backups]
    for backup in sorted(match.unmatched, key=lambda backup: backup.made_at, reverse=True):
        name = backup.spec.name
        if present := next((volume for volume in volumes if _place(volume.spec) == _place(backup.spec)), None):
            volumes.remove(present)
            volumes.append(present)
            target = on_host(view.nodes.ref_of(present.node_id), present.spec.name)
            why = "volumes of this name are on several hosts"
            command = quoted_command("pyswarm volume restore --replace", short_id(backup), target)
        else:
            why = "this swarm has no such volume with data"
            target = on_host("NODE", name) if is_path(name) else name
            command = quoted_command("pyswarm volume restore", short_id(backup), target)
        reason = f"{why}, and {command} restores its backup of {backup.made_at:%Y-%m-%d %H:%M:%S %Z}"
        yield Part(volume=on_host(backup.spec.hostname, name), reason=reason)
