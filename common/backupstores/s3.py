"""A store in an S3 bucket. This is the only module that imports MinIO's client.

The client is given its server and its key, and no provider of credentials. So it reads neither the environment nor
files, and asks no instance metadata service. It uses no proxy and follows no redirect.
"""

import io
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from xml.etree.ElementTree import ParseError

import urllib3
from minio import Minio
from minio.error import InvalidResponseError, S3Error, ServerError

from pyswarm.common.backupstores.s3_settings import parse_s3_url
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound, PyswarmError, Unavailable
from pyswarm.common.text import excerpt
from pyswarm.common.types.backup_store import BackupStore

_CONNECT_TIMEOUT_S = 5.0
_READ_TIMEOUT_S = 60.0
_MAX_CONNECTIONS = 8
#: Larger than any object, so that each is one request and a crash leaves no multipart upload to pay for.
_PART_BYTES = 1024**3
_WRONG_KEY = frozenset({"AccessDenied", "InvalidAccessKeyId", "SignatureDoesNotMatch", "InvalidToken"})
_FULL = frozenset({"XMinioStorageFull", "XMinioAdminBucketQuotaExceeded", "QuotaExceeded", "InsufficientStorage"})
_INSUFFICIENT_STORAGE = 507


class _Connections(urllib3.PoolManager):
    def urlopen(  # type: ignore[override]
        self, method: str, url: str, redirect: bool = False, **options: Any
    ) -> urllib3.BaseHTTPResponse:
        """MinIO's client reads errors only with AWS's content type. Others, such as rclone, have another."""
        response = super().urlopen(method, url, redirect, **options)
        if response.status >= 300 and response.headers.get("Content-Type", "").startswith("text/xml"):
            response.headers["Content-Type"] = "application/xml"
        return response


class S3Store:
    """An ``ObjectStore``. Raises InvalidArgument for a URL or credentials that cannot be used."""

    def __init__(self, store: BackupStore, read_timeout_s: float = _READ_TIMEOUT_S) -> None:
        self._name = f"the backup store {store.name} ({store.url})" if store.name else f"the store {store.url}"
        self._location = location = parse_s3_url(store.url)
        if not store.credentials.access_key or not store.credentials.secret_key:
            raise InvalidArgument(f"{self._name} needs an access key and a secret key")
        connections = _Connections(
            maxsize=_MAX_CONNECTIONS,
            timeout=urllib3.Timeout(connect=_CONNECT_TIMEOUT_S, read=read_timeout_s),
            retries=False,  # callers do that
            ssl_context=ssl.create_default_context() if location.uses_tls else None,
        )
        try:
            self._client = Minio(
                location.endpoint,
                access_key=store.credentials.access_key,
                secret_key=store.credentials.secret_key,
                secure=location.uses_tls,
                region=location.region or None,
                http_client=connections,
            )
        except ValueError as exc:
            raise InvalidArgument(f"cannot use {self._name}: {excerpt(str(exc))}") from exc

    def put(self, key: str, data: bytes, *, use_reserve: bool = False) -> None:
        with self._errors():
            self._client.put_object(*self._object(key), io.BytesIO(data), len(data), part_size=_PART_BYTES)

    def get(self, key: str, offset: int = 0, length: int = 0) -> bytes:
        with self._errors(key):
            response = self._client.get_object(*self._object(key), offset, length)
            try:
                return response.read()
            finally:
                response.release_conn()

    def size(self, key: str) -> int:
        with self._errors(key):
            return self._client.stat_object(*self._object(key)).size or 0

    def sizes(self, directory: str) -> dict[str, int]:
        with self._errors():
            listed = self._client.list_objects(*self._object(directory + "/"), recursive=True)
            return {
                entry.object_name.removeprefix(self._location.prefix): entry.size or 0
                for entry in listed
                if entry.object_name and not entry.is_dir
            }

    def delete(self, key: str) -> None:
        with self._errors():
            self._client.remove_object(*self._object(key))

    def _object(self, key: str) -> tuple[str, str]:
        return self._location.bucket, self._location.prefix + key

    @contextmanager
    def _errors(self, key: str = "") -> Iterator[None]:
        try:
            yield
        except S3Error as exc:
            if key and exc.code == "NoSuchKey":
                raise NotFound(f"{self._name} has no {key}") from exc
            raise self._refusal(exc.response.status, exc.code or "", exc.message or "") from exc
        except ServerError as exc:
            raise self._refusal(exc.status_code, "", "") from exc
        except (InvalidResponseError, ParseError) as exc:
            raise Unavailable(f"{self._name} does not answer as an S3 server does: check its URL") from exc
        except urllib3.exceptions.SSLError as exc:
            raise FailedPrecondition(self._tls_failure(exc)) from exc
        except (urllib3.exceptions.HTTPError, OSError) as exc:
            raise Unavailable(f"cannot reach {self._name}: {_reason(exc)}") from exc
        except ValueError as exc:
            raise FailedPrecondition(f"cannot use {self._name}: {excerpt(str(exc))}") from exc

    def _refusal(self, status: int, code: str, message: str) -> PyswarmError:
        detail = excerpt(": ".join(filter(None, (code or f"HTTP status {status}", message))))
        if code in _FULL or status == _INSUFFICIENT_STORAGE:
            return FailedPrecondition(f"{self._name} is full: raise its quota or remove backups ({detail})")
        if code in _WRONG_KEY:
            return FailedPrecondition(f"{self._name} refuses the S3 key: check it and its rights ({detail})")
        if code == "NoSuchBucket":
            return FailedPrecondition(f"{self._name} has no bucket {self._location.bucket}: create it first")
        if status >= 500 or status == 429:
            return Unavailable(f"{self._name} failed, and may be full or overloaded ({detail})")
        return FailedPrecondition(f"{self._name} refuses the request ({detail})")

    def _tls_failure(self, exc: urllib3.exceptions.SSLError) -> str:
        cause = exc.args[0] if exc.args else exc
        if isinstance(cause, ssl.SSLCertVerificationError):
            return f"cannot trust {self._name}: {cause.verify_message}; managers need its CA in their trust store"
        return f"cannot speak TLS with {self._name}: for a server without TLS, use s3+http://"


def _reason(exc: BaseException) -> str:
    """The operating system's words, which urllib3 wraps in the names of its objects."""
    cause: BaseException | None = exc
    while cause is not None:
        if isinstance(cause, OSError):
            return cause.strerror or str(cause)
        cause = cause.__cause__ or cause.__context__
    return "the connection broke"
