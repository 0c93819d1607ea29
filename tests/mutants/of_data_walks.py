"""Safeguards of data whose absence the drawn walks on a simulated swarm have to notice by themselves."""

from safeguard import Edit, Mutant, safeguard

_WALKS = "component/manager/volume_data/test_data_walks.py::test_no_data_is_lost"

MUTANTS: tuple[Mutant, ...] = (
    Mutant(
        "walk-name-not-followed",
        "a project's new service goes to the volume of that name, also after down",
        (
            Edit("Namesakes.locate", "elif follows_by_name(service):", "elif False:"),
            Edit("_is_awaited", "return may_wait", "return False and may_wait"),
            Edit("Namesakes.awaited_by", "if service.spec.mode.is_job:", "if True:"),
            Edit("StartGate.refusal", "elif owed:", "elif False:"),
        ),
        (_WALKS,),
    ),
    Mutant(
        "walk-plain-volume-made-again",
        "a plain volume is known to have data, so that a deleted one is not made again",
        (
            Edit("note_created", " and not Dataset(volume).was_made and ", " and volume.settings.size_bytes and "),
            Edit("as_seen", "volume.has_data or is_there", "volume.has_data"),
        ),
        (_WALKS,),
    ),
    safeguard(
        "walk-record-goes-with-node",
        "the record of a volume outlives its node",
        "forget_node",
        "removed is not None and outlives_node(tx.view, volume)",
        "False",
        _WALKS,
    ),
    safeguard(
        "walk-image-volume-lost",
        "the next task of a slot gets the volumes of its image",
        "with_image_volumes",
        "not names or is_cache(task.service_labels, container)",
        "True",
        _WALKS,
    ),
    safeguard(
        "walk-move-without-last-round",
        "a move copies once more after its tasks have stopped",
        "_copy",
        "advanced(op, Stage.FINISHING, next_round, stops=",
        "advanced(op, Stage.SWITCHING_TO_COPY, next_round, stops=",
        _WALKS,
    ),
    Mutant(
        "walk-retention-takes-the-last",
        "the newest backup stays",
        (
            Edit("kept_times", "list(latest.values())[-count:]", "list(latest.values())[:count]"),
            Edit("_newest_elsewhere", "(*outside[-1:], *readable[-1:])", "()"),
        ),
        (_WALKS,),
    ),
    safeguard(
        "walk-records-not-read",
        "a restored swarm finds the backups that are newer than its own",
        "changes",
        "for backup in unknown if contents.has(backup)",
        "for backup in unknown if False",
        _WALKS,
    ),
    safeguard(
        "walk-restore-undone",
        "a backup of replaced data is not the newest copy",
        "Volume.is_superseded",
        "return last is not None and",
        "return False and",
        _WALKS,
    ),
    Mutant(
        "walk-last-standby-deleted",
        "the standby of a lost volume outlives the removal of that volume",
        (
            Edit("VolumeRemoval._remove_one", "if has_standby and is_lost:", "if False:"),
            Edit("StandbyLoop._volume_changed", " and not Dataset(old).is_lost(self.store.view)", ""),
        ),
        (_WALKS,),
    ),
)
