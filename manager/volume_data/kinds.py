"""The table of all kinds of long operations on volumes, such as ``move`` and ``backup``: for each kind's name, the
module that decides its steps.
"""

from pyswarm.common.types.conversion import CONVERSION
from pyswarm.manager.volume_data import drain
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import copy, prune
from pyswarm.manager.volume_data.backups.making import create
from pyswarm.manager.volume_data.backups.restoring import read, replacement, restore
from pyswarm.manager.volume_data.backups.verifying import compare, verify
from pyswarm.manager.volume_data.drills import operation as drill
from pyswarm.manager.volume_data.operations import conversion, failover, growth, move, standby_change, sync
from pyswarm.manager.volume_data.operations.steps import DRAIN, DRILL, REHEARSAL, Kind
from pyswarm.manager.volume_data.projects import restore as project_restore
from pyswarm.manager.volume_data.projects import rollback
from pyswarm.manager.volume_data.recovery import node_failover

KINDS: dict[str, Kind] = {
    failover.KIND: failover,
    node_failover.KIND: node_failover,
    project_restore.KIND: project_restore,
    rollback.KIND: rollback,
    DRAIN: drain,
    DRILL: drill,
    REHEARSAL: drill,
    "move": move,
    CONVERSION: conversion,
    standby_change.KIND: standby_change,
    growth.KIND: growth,
    sync.KIND: sync,
    records.BACKUP: create,
    records.RESTORE: restore,
    records.REPLACE: replacement,
    records.VERIFY: verify,
    records.COMPARE: compare,
    records.DOWNLOAD: read,
    records.PRUNE: prune,
    records.COPY: copy,
}
