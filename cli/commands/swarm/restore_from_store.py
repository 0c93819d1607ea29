"""Restores a swarm from its backup in an S3 bucket, for ``pyswarm swarm restore s3://...``."""

from contextlib import closing
from datetime import datetime

from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.key_files import read_key_file, read_recovery_key
from pyswarm.cli.shared.output import emit, warn
from pyswarm.common.backupstores.s3_settings import canonical_s3_url, parse_credentials
from pyswarm.common.errors import InvalidArgument

#: The request's timeout. It is long because the daemon answers only after the download, and aborts a stalled
#: download itself.
_DOWNLOAD_TIMEOUT_S = 24 * 3600.0


def restore_from_store(
    client: Client, url: str, s3_key_file: str | None, recovery_key_file: str | None, query: dict[str, str]
) -> str:
    """Has the daemon start the swarm again from its newest undamaged backup in the S3 bucket ``url``, and returns
    the node's ID. First reads the S3 credentials, and the recovery key, which decrypts the backup.
    """
    if s3_key_file is None:
        raise UsageError("a store needs --s3-key-file")
    try:
        url = canonical_s3_url(url)
        credentials = parse_credentials(read_key_file(s3_key_file), s3_key_file)
        recovery_key = read_recovery_key(recovery_key_file)
    except InvalidArgument as exc:
        raise CliError(str(exc)) from exc
    keys = {"AccessKey": credentials.access_key, "SecretKey": credentials.secret_key, "RecoveryKey": recovery_key}
    with closing(Client(client.host, timeout_s=_DOWNLOAD_TIMEOUT_S)) as waiting:
        answer = waiting.request("POST", "/pyswarm/swarm/restore-from-store", query, {"URL": url, **keys})
    warn(answer)
    emit(f"Using the swarm's backup of {datetime.fromisoformat(answer['SavedAt']):%Y-%m-%d %H:%M:%S} UTC.")
    return str(answer["NodeID"])
