"""The kinds of operations, by the name in their spec."""

from pyswarm.common.types.conversion import CONVERSION
from pyswarm.manager.storage import drain
from pyswarm.manager.storage.backups import copy, create, prune, read, records, replacement, restore, verify
from pyswarm.manager.storage.operations import conversion, failover, growth, move, standby_change, sync
from pyswarm.manager.storage.operations.steps import DRAIN, Kind
from pyswarm.manager.storage.projects import restore as project_restore
from pyswarm.manager.storage.recovery import node_failover

KINDS: dict[str, Kind] = {
    failover.KIND: failover,
    node_failover.KIND: node_failover,
    project_restore.KIND: project_restore,
    DRAIN: drain,
    "move": move,
    CONVERSION: conversion,
    standby_change.KIND: standby_change,
    growth.KIND: growth,
    sync.KIND: sync,
    records.BACKUP: create,
    records.RESTORE: restore,
    records.REPLACE: replacement,
    records.VERIFY: verify,
    records.DOWNLOAD: read,
    records.PRUNE: prune,
    records.COPY: copy,
}
