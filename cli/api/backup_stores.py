"""Asks the managers whose backups a bucket holds, and adds a bucket as a read-only store."""

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.common.causes import ErrorCause


def holds_other_swarm(client: Client, url: str, *, secret: str = "", credentials: str = "") -> bool:
    """Returns whether a bucket holds backups of another swarm, and none of this swarm. Nothing is changed.

    The S3 key is in the swarm's ``secret``, or is the text ``credentials``. Raises DaemonError if the bucket
    cannot be read, and Unsupported if the managers run the previous release.
    """
    try:
        check_bucket(client, url, secret=secret, credentials=credentials)
    except DaemonError as exc:
        if ErrorCause.OTHER_SWARM not in exc.causes:
            raise
        return True
    return False


def check_bucket(
    client: Client, url: str, *, secret: str = "", credentials: str = "", recovery_key: str = ""
) -> None:
    """Raises DaemonError unless the bucket can be read, and the other swarm's ``recovery_key`` opens backups in
    it. Without that key, the error has the cause ``OTHER_SWARM`` if the bucket needs the key. Nothing is changed.
    """
    body = {"URL": url, "Secret": secret, "Credentials": credentials, "RecoveryKey": recovery_key}
    client.post("/pyswarm/backup-stores/check", body)


def add_read_only(client: Client, name: str, url: str, *, secret: str, recovery_key: str) -> None:
    """Adds a bucket with another swarm's backups as a read-only store. For a store that exists, an empty
    ``recovery_key`` keeps its key.
    """
    body = {"Name": name, "URL": url, "Secret": secret, "RecoveryKey": recovery_key}
    client.post("/pyswarm/backup-stores/add-read-only", body)
