"""Keeps backups as objects in an S3 bucket. This is the only module that imports MinIO's client.

The client is given its server and its access key, and no provider of credentials. So it looks for credentials
neither in the environment nor in files, and asks no instance metadata service.
"""

import io
import re
import socket
import ssl
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import TypeVar
from xml.etree.ElementTree import ParseError

import urllib3
from minio import Minio
from minio.error import InvalidResponseError, MinioException, S3Error, ServerError
from minio.lifecycleconfig import Rule

from pyswarm.common.backupstores.s3_connections import MAX_OBJECT_BYTES, PIECE_BYTES, S3Connections
from pyswarm.common.backupstores.s3_settings import REGION, default_region, parse_s3_url
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    PyswarmError,
    Unavailable,
)
from pyswarm.common.runtime.limited_response import ResponseTooLarge
from pyswarm.common.text import excerpt
from pyswarm.common.types.backup_store import BackupStore

T = TypeVar("T")

#: The most objects in one list, which is enough for about 8 TB of restic's packs.
MAX_LISTED_OBJECTS = 500_000
#: A listed key that is longer than this, without the store's prefix, is not one of pyswarm's.
_MAX_KEY_CHARS = 256
#: The pauses before the retries of a request that the server has interrupted. If the server cannot be reached, the
#: callers decide how long to wait.
_RETRY_PAUSES_S = (0.0, 0.25, 0.5, 1.0)
#: The part size for uploads. It is larger than any object, so that each upload is one request, and a crash leaves
#: no multipart upload to pay for.
_PART_BYTES = 2 * MAX_OBJECT_BYTES
_WRONG_KEY = frozenset(
    {"AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken", "Unauthorized"}
)
_WRONG_REGION = frozenset({"AuthorizationHeaderMalformed", "InvalidRegion", "PermanentRedirect"})
_FULL = frozenset({"XMinioStorageFull", "XMinioAdminBucketQuotaExceeded", "QuotaExceeded", "InsufficientStorage"})
#: The error codes that say that a request's body did not arrive in time or intact. Their status is 400.
_CUT_UPLOAD = frozenset({"RequestTimeout", "IncompleteBody", "BadDigest"})
_PASSING_STATUSES = frozenset({408, 429, 500, 502, 503, 504})
_INSUFFICIENT_STORAGE = 507
_NAMED_REGION = re.compile(rf"<Region>({REGION})</Region>".encode())
#: OpenSSL's reasons for a server that answers without TLS.
_NO_TLS = frozenset({"WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG"})
_FAILURES = (MinioException, ParseError, ResponseTooLarge, urllib3.exceptions.HTTPError, OSError, ValueError)


class _Interrupted(Unavailable):
    """Raised if the S3 server was reached, but has not completed a request. ``S3Store`` retries such a request a
    few times, after pauses of at most a second.
    """


class S3Store:
    """Storage for backups that keeps objects by key in an S3 bucket. It implements ``ObjectStore``. The
    constructor raises InvalidArgument for a URL or credentials that cannot be used.
    """

    def __init__(self, store: BackupStore) -> None:
        self._name = f"the backup store {store.name} ({store.url})" if store.name else f"the store {store.url}"
        self._location = parse_s3_url(store.url)
        self._credentials = store.credentials
        self._is_read_only = store.is_read_only
        if not store.credentials.access_key or not store.credentials.secret_key:
            raise InvalidArgument(f"{self._name} needs an access key and a secret key")
        self._connections = S3Connections(uses_tls=self._location.uses_tls)
        try:
            self._client = self._client_for(self._location.region)
        except ValueError as exc:
            raise InvalidArgument(f"cannot use {self._name}: {excerpt(str(exc))}") from exc

    def _client_for(self, region: str) -> Minio:
        return Minio(
            self._location.endpoint,
            access_key=self._credentials.access_key,
            secret_key=self._credentials.secret_key,
            secure=self._location.uses_tls,
            region=region or None,
            http_client=self._connections,
        )

    def put(self, key: str, data: bytes, *, use_reserve: bool = False) -> None:
        self._require_writable()
        self._run(
            lambda client: client.put_object(
                *self._object(key), io.BytesIO(data), len(data), part_size=_PART_BYTES
            )
        )

    def get(self, key: str, offset: int = 0, length: int = 0) -> bytes:
        """Downloads an object, or a range of it. An interrupted download resumes where it stopped, as long as the
        attempts make progress. That relies on the object keeping its content meanwhile, as restic's files do.
        """
        content = io.BytesIO()
        while True:
            before_bytes = content.tell()
            try:
                self._run(partial(self._download, key, offset, length, content), key)
                return content.getvalue()
            except _Interrupted:
                if content.tell() - before_bytes < PIECE_BYTES:
                    raise

    def _download(self, key: str, offset: int, length: int, content: io.BytesIO, client: Minio) -> None:
        """Appends to ``content`` the part of the requested range that it does not have yet."""
        start, max_bytes = offset + content.tell(), length or MAX_OBJECT_BYTES
        if content.tell() == max_bytes:
            return
        try:
            remaining_bytes = length - content.tell() if length else 0
            response = client.get_object(*self._object(key), start, remaining_bytes)
        except S3Error as exc:
            if exc.code == "InvalidRange":  # the object ends before that
                return
            raise
        try:
            # The status does not tell: rclone sends a range with 200.
            if start and not response.headers.get("Content-Range", "").startswith(f"bytes {start}-"):
                raise ValueError("it ignores the range of a request")
            while piece := response.read(PIECE_BYTES):
                if content.tell() + len(piece) > max_bytes:
                    raise ValueError(f"it sends more than the {max_bytes} bytes that were asked for")
                content.write(piece)
        finally:
            response.close()
            response.release_conn()

    def size(self, key: str) -> int:
        return self._run(lambda client: client.stat_object(*self._object(key)), key).size or 0

    def sizes(self, directory: str) -> dict[str, int]:
        return self._run(lambda client: dict(self._list(client, directory)))

    def _list(self, client: Minio, directory: str) -> Iterator[tuple[str, int]]:
        for count, entry in enumerate(client.list_objects(*self._object(directory + "/"), recursive=True), 1):
            if count > MAX_LISTED_OBJECTS:
                raise ValueError(f"it lists more than {MAX_LISTED_OBJECTS} objects in {directory}")
            key = (entry.object_name or "").removeprefix(self._location.prefix)
            if 0 < len(key) <= _MAX_KEY_CHARS and not entry.is_dir:
                yield key, entry.size or 0

    def _require_writable(self) -> None:
        # The S3 key may allow more than this swarm is meant to do.
        if self._is_read_only:
            raise PermissionDenied(f"{self._name} is read-only")

    def delete(self, key: str) -> None:
        self._require_writable()
        self._run(lambda client: client.remove_object(*self._object(key)))

    def keeps_deleted_objects(self) -> bool:
        """Returns whether the bucket keeps deleted objects: the last deletion left an old version, and no
        lifecycle rule is known to remove such versions.
        """
        if not self._connections.kept_deleted_object:
            return False
        try:
            lifecycle = self._run(lambda client: client.get_bucket_lifecycle(self._location.bucket))
        except PyswarmError:
            return True  # the key does not need the right to read the rules
        if not lifecycle:
            return True
        return not any(self._expires_old_versions(rule) for rule in lifecycle.rules)

    def _expires_old_versions(self, rule: Rule) -> bool:
        """Returns whether a lifecycle rule is known to remove the old versions of all objects in this store."""
        if rule.status != "Enabled" or rule.noncurrent_version_expiration is None:
            return False
        rule_filter = rule.rule_filter
        if not rule_filter:
            return True
        if rule_filter.tag or rule_filter.and_operator:
            return False
        return self._location.prefix.startswith(rule_filter.prefix or "")

    def _object(self, key: str) -> tuple[str, str]:
        """Returns the bucket and the full object name for a key."""
        return self._location.bucket, self._location.prefix + key

    def _run(self, work: Callable[[Minio], T], key: str = "") -> T:
        """Calls ``work`` with the S3 client and returns its result. Retries a few times if the server interrupts a
        request.

        The client's errors become Unavailable if they may be temporary, and otherwise FailedPrecondition. If
        ``key`` has the key of the object that is being read, a missing object raises NotFound.
        """
        pauses_s = iter(_RETRY_PAUSES_S)
        while True:
            self._connections.begin_operation()
            try:
                return self._run_in_region(work)
            except _FAILURES as exc:
                error = self._translated(exc, key)
                if not isinstance(error, _Interrupted) or (pause_s := next(pauses_s, None)) is None:
                    raise error from exc
            time.sleep(pause_s)

    def _run_in_region(self, work: Callable[[Minio], T]) -> T:
        """Calls ``work`` with the S3 client, and again with a client for another region if the region was the
        obstacle.

        Without a region in the URL, the client asks the server for the bucket's region, which not every server and
        key allow. This method then tries the default region, and the region that the server names in its error.
        """
        if self._location.region:
            return work(self._client)
        for _ in range(2):
            try:
                return work(self._client)
            except S3Error as exc:
                region = _named_region(exc)
                is_refused = exc.response.status not in _PASSING_STATUSES and exc.code != "NoSuchBucket"
                if not region and is_refused and (exc.response.url or "").endswith("?location="):
                    region = default_region(self._location)
                if not region:
                    raise
                self._client = self._client_for(region)
        return work(self._client)

    def _translated(self, exc: Exception, key: str) -> PyswarmError:
        match exc:
            case S3Error(code="NoSuchKey") if key:
                return NotFound(f"{self._name} has no {key}")
            case S3Error() if exc.code in _WRONG_REGION:
                region, detail = _named_region(exc) or "REGION", excerpt(exc.message or exc.code or "")
                return FailedPrecondition(
                    f"{self._name} is in another region: end its URL with ?region={region} ({detail})"
                )
            case S3Error():
                return self._refusal(exc.response.status, exc.code or "", exc.message or "")
            case ServerError():
                return self._refusal(exc.status_code, "", "")
            case InvalidResponseError() if exc._code in _PASSING_STATUSES:  # the page of a load balancer
                return self._refusal(exc._code, "", "")
            case MinioException() | ParseError():
                return Unavailable(
                    f"{self._name} does not answer as an S3 server does: check its URL", ErrorCause.NO_ANSWER
                )
            case urllib3.exceptions.HTTPError() | OSError():
                return self._connection_failure(exc)
        return FailedPrecondition(f"cannot use {self._name}: {excerpt(str(exc))}")

    def _refusal(self, status: int, code: str, message: str) -> PyswarmError:
        """Returns the error to raise for an error response of the S3 server."""
        detail = excerpt(": ".join(filter(None, (code or f"HTTP status {status}", message))))
        if code in _FULL or status == _INSUFFICIENT_STORAGE:
            return FailedPrecondition(
                f"{self._name} is full: raise its quota or remove backups ({detail})", ErrorCause.NO_ROOM
            )
        if code in _WRONG_KEY:
            return FailedPrecondition(f"{self._name} refuses the S3 key: check it and its rights ({detail})")
        if code == "NoSuchBucket":
            return FailedPrecondition(f"{self._name} has no bucket {self._location.bucket}: create it first")
        if code in _CUT_UPLOAD or status == 408:
            return _Interrupted(f"an upload to {self._name} was cut off ({detail})")
        if status >= 500 or status in _PASSING_STATUSES:
            return _Interrupted(f"{self._name} failed, and may be full or overloaded ({detail})")
        return FailedPrecondition(f"{self._name} refuses the request ({detail})")

    def _connection_failure(self, exc: Exception) -> PyswarmError:
        """Returns the error to raise for a connection that could not be made, or that broke."""
        cause = _system_error(exc)
        reason = (cause.strerror or str(cause)) if cause is not None else "it was closed"
        if isinstance(cause, ssl.SSLCertVerificationError):
            return FailedPrecondition(
                f"cannot trust {self._name}: {cause.verify_message}; managers need its CA in their trust store"
            )
        if isinstance(cause, ssl.SSLError) and getattr(cause, "reason", "") in _NO_TLS:
            return FailedPrecondition(
                f"cannot speak TLS with {self._name}: for a server without TLS, use s3+http://"
            )
        if isinstance(cause, socket.gaierror):
            host = self._location.endpoint
            return Unavailable(
                f"cannot reach {self._name}: {reason}; if {host} is the bucket, put the server before it, as in "
                f"s3://s3.REGION.amazonaws.com/{host}",
                ErrorCause.NO_ANSWER,
            )
        if isinstance(exc, urllib3.exceptions.TimeoutError) or isinstance(cause, TimeoutError):
            return Unavailable(
                f"cannot reach {self._name}: {reason}", ErrorCause.NO_ANSWER
            )  # urllib3 counts refused connections too
        return _Interrupted(f"the connection to {self._name} broke: {reason}")


def _named_region(exc: S3Error) -> str:
    """Returns the bucket's region if an S3 error says that the request was for the wrong region, and names the
    right one. Otherwise returns "".
    """
    if exc.code not in _WRONG_REGION:
        return ""
    if found := _NAMED_REGION.search(exc.response.data or b""):
        return found[1].decode()
    region = exc.response.headers.get("x-amz-bucket-region", "")
    return region if re.fullmatch(REGION, region) else ""


def _system_error(exc: BaseException) -> OSError | None:
    """Returns the exception itself if it is an OSError, or else the first OSError in its chain of causes, or None.
    urllib3's own messages bury that error among the names of its objects.
    """
    cause: BaseException | None = exc
    while cause is not None and not isinstance(cause, OSError):
        cause = cause.__cause__ or cause.__context__
    return cause
