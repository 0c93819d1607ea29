"""The endpoints for the S3 stores of backups (``/pyswarm/backup-stores``), and for recovering a swarm and its
volumes from them. They are for admins only.
"""

import asyncio

import msgspec
from aiohttp import web

from pyswarm.common.backupstores.keys import parse_recovery_key
from pyswarm.common.backupstores.s3_settings import canonical_s3_url
from pyswarm.common.backupstores.swarm_backups import SwarmBackup, load_newest
from pyswarm.common.types.backup_store import BackupStore, S3Credentials
from pyswarm.common.types.recovery import RecoveryPlan
from pyswarm.gateway.backend import BACKEND, Route, flag, json_response
from pyswarm.gateway.docker_json.fields import convert, decode_json
from pyswarm.gateway.routes.backup import restore_swarm
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


class _NewStore(msgspec.Struct, rename="pascal"):
    name: str = ""
    url: str = msgspec.field(name="URL", default="")
    secret: str = ""
    credentials: str = ""
    recovery_key: str = ""


class _Source(msgspec.Struct, rename="pascal"):
    """The request body for restoring a swarm from an S3 store: the store's URL, its credentials, and the recovery
    key that decrypts the backup.
    """

    url: str = msgspec.field(name="URL", default="")
    access_key: str = ""
    secret_key: str = ""
    recovery_key: str = ""


class _Recovery(msgspec.Struct, rename="pascal"):
    lost: list[str] = []
    node: str = ""
    consistent: bool = False


async def listing(request: web.Request) -> web.Response:
    """Lists the backup stores that are S3 buckets, with their state. The default store comes first."""
    control = await request.app[BACKEND].control()
    statuses = await control.fetch(calls.LIST_BACKUP_STORES, pb.Empty())
    return json_response(
        [
            {
                "Name": status.name,
                "URL": status.url,
                "Default": status.is_default,
                "ReadOnly": status.is_read_only,
                "SwarmSavedAt": status.saved_at,
                "UpToDate": status.is_current,
                "Error": status.error,
                "Warning": status.warning,
            }
            | ({"LargeLeftOut": status.large_left_out} if status.large_left_out else {})
            for status in statuses
        ]
    )


async def add(request: web.Request) -> web.Response:
    """Adds a backup store, an S3 bucket for the swarm's backups, or changes the URL or credentials of an existing
    store. Responds with the recovery key, which decrypts the backups.
    """
    given = convert(decode_json(await request.read()), _NewStore, "store")
    control = await request.app[BACKEND].control()
    asked = pb.AddBackupStoreRequest(name=given.name, url=given.url, secret=given.secret)
    return json_response({"RecoveryKey": (await control.call(calls.ADD_BACKUP_STORE, asked)).key})


async def add_read_only(request: web.Request) -> web.Response:
    """Adds a bucket with another swarm's backups as a read-only store, or changes the URL or keys of such a store.

    It is no option of ``add``, because the previous release would ignore the option, and write to the bucket.
    """
    given = convert(decode_json(await request.read()), _NewStore, "store")
    control = await request.app[BACKEND].control()
    asked = pb.AddBackupStoreRequest(
        name=given.name, url=given.url, secret=given.secret, recovery_key=given.recovery_key
    )
    await control.call(calls.ADD_READ_ONLY_BACKUP_STORE, asked)
    return web.Response(status=204)


async def check(request: web.Request) -> web.Response:
    """Checks whose backups a bucket holds, without changing the bucket or the swarm."""
    given = convert(decode_json(await request.read()), _NewStore, "store")
    control = await request.app[BACKEND].control()
    asked = pb.CheckBackupStoreRequest(
        url=given.url, secret=given.secret, credentials=given.credentials, recovery_key=given.recovery_key
    )
    await control.call(calls.CHECK_BACKUP_STORE, asked)
    return web.Response(status=204)


async def remove(request: web.Request) -> web.Response:
    """Removes a backup store, an S3 bucket for the swarm's backups, from the swarm's configuration."""
    control = await request.app[BACKEND].control()
    asked = pb.RemoveRequest(ref=request.match_info["name"], force=flag(request, "force"))
    await control.call(calls.REMOVE_BACKUP_STORE, asked)
    return web.Response(status=204)


async def recovery_key(request: web.Request) -> web.Response:
    """Returns the swarm's recovery key, which decrypts its backups."""
    control = await request.app[BACKEND].control()
    return json_response({"RecoveryKey": (await control.call(calls.READ_RECOVERY_KEY, pb.Empty())).key})


async def known_recovery_key(request: web.Request) -> web.Response:
    """Returns the recovery key for a backup of the swarm, or an empty key if nobody has been shown it yet."""
    control = await request.app[BACKEND].control()
    return json_response({"RecoveryKey": (await control.call(calls.READ_KNOWN_RECOVERY_KEY, pb.Empty())).key})


async def restore_from_store(request: web.Request) -> web.Response:
    """Restores a swarm on this node from the swarm's newest undamaged backup in an S3 store."""
    source = convert(decode_json(await request.read()), _Source, "store")
    backup = await asyncio.to_thread(_load, source)
    node_id = await restore_swarm(request, backup.content, hosts_lost=True)
    return json_response({"NodeID": node_id, "SavedAt": backup.saved_at, "Warnings": backup.warnings})


def _load(source: _Source) -> SwarmBackup:
    # Imported here, as the library takes time and memory, and a gateway needs it only for this.
    from pyswarm.common.backupstores.s3 import S3Store

    key = parse_recovery_key(source.recovery_key)
    credentials = S3Credentials(access_key=source.access_key, secret_key=source.secret_key)
    return load_newest(
        S3Store(BackupStore(name="", url=canonical_s3_url(source.url), credentials=credentials)), key
    )


async def recovery_plan(request: web.Request) -> web.Response:
    """Returns the plan for a recovery, without changing anything: which nodes are lost, and how their volumes
    would be restored from backups.
    """
    control = await request.app[BACKEND].control()
    asked = pb.RecoveryRequest(
        lost=request.query.getall("lost", []),
        node=request.query.get("node", ""),
        consistent=flag(request, "consistent"),
    )
    return _plan_response(await control.fetch(calls.PLAN_RECOVERY, asked))


async def recover(request: web.Request) -> web.Response:
    """Removes lost nodes from the swarm, and begins to restore their volumes from backups."""
    given = convert(decode_json(await request.read()), _Recovery, "recovery")
    control = await request.app[BACKEND].control()
    asked = pb.RecoveryRequest(lost=given.lost, node=given.node, consistent=given.consistent)
    return _plan_response(await control.fetch(calls.RECOVER_VOLUMES, asked))


def _plan_response(plan: RecoveryPlan) -> web.Response:
    nodes = [{"ID": node.id, "Hostname": node.hostname, "Removed": node.is_removed} for node in plan.nodes]
    volumes = [
        {
            "Name": volume.name,
            "BackupID": volume.backup_id,
            "BackupAt": volume.backup_at,
            "NodeID": volume.node_id,
            "Hostname": volume.hostname,
            "Problem": volume.problem,
            "OperationID": volume.operation_id,
            "IsMixed": volume.is_mixed,
            "ConsistentAt": volume.consistent_at,
        }
        for volume in plan.volumes
    ]
    return json_response(
        {"Nodes": nodes, "Volumes": volumes, "UnreadStores": plan.unread_stores, "Mismatches": plan.mismatches}
    )


ROUTES = (
    Route("GET", "/pyswarm/backup-stores", listing),
    Route("POST", "/pyswarm/backup-stores/add", add),
    Route("POST", "/pyswarm/backup-stores/add-read-only", add_read_only),
    Route("POST", "/pyswarm/backup-stores/check", check),
    Route("DELETE", "/pyswarm/backup-stores/{name}", remove),
    Route("GET", "/pyswarm/recovery-key", recovery_key),
    Route("GET", "/pyswarm/recovery-key/known", known_recovery_key),
    Route("POST", "/pyswarm/swarm/restore-from-store", restore_from_store),
    Route("GET", "/pyswarm/swarm/recovery", recovery_plan),
    Route("POST", "/pyswarm/swarm/recover", recover),
)
