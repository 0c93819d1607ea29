"""Saves the recovery key when the last manager leaves. The backups outlast the swarm, and need that key.

The swarm cannot know whether a key that it once printed was kept, so it saves the key whenever it has backups.
"""

from pathlib import Path

import grpc.aio

from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.system.durable import make_directory_durably, write_durably
from pyswarm.daemon.state import Membership
from pyswarm.proto.v1 import control_pb2 as pb
from pyswarm.proto.v1.control_pb2_grpc import ControlStub

_TIMEOUT_S = 5.0
KEY_NOT_READ = (
    "the recovery key, which opens the backups of volumes, could not be read: unless you have saved it, only a "
    "backup of the swarm still has it"
)


async def save_recovery_key(identity: TLSIdentity, membership: Membership, directory: Path) -> str:
    """Writes the key into a file in ``directory`` that only root can read. Returns a warning that says what has
    become of the key, or an empty text if the swarm has neither a backup nor a backup store.
    """
    try:
        async with identity.channel(membership.manager_addr, expect=membership.node_id) as channel:
            control = ControlStub(channel)
            backups = await control.List(pb.ListRequest(kind="backup"), timeout=_TIMEOUT_S)
            stores = await control.ListBackupStores(pb.Empty(), timeout=_TIMEOUT_S)
            if not backups.objects and not stores.objects:
                return ""
            key = (await control.ReadRecoveryKey(pb.Empty(), timeout=_TIMEOUT_S)).key
    except grpc.aio.AioRpcError:
        return KEY_NOT_READ
    path = directory / f"recovery-{membership.cluster_id}.key"
    try:
        make_directory_durably(directory)
        write_durably(path, f"{key}\n".encode())
    except OSError as exc:
        return (
            f"{path} cannot be written ({exc.strerror}), so keep the recovery key of the backups yourself: {key}"
        )
    return f"only the recovery key opens this swarm's backups: it is now in {path}, so move that to a safe place"
