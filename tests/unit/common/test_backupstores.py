"""What stores are given: URLs, credentials, keys, and the requests of restic."""

import hashlib
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from pyswarm.cli.commands.backup.store import print_key
from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.backupstores.keys import new_recovery_key, parse_recovery_key, repository_password
from pyswarm.common.backupstores.requests import FileType, StoreRequest, authorize, execute
from pyswarm.common.backupstores.rest import parse_request
from pyswarm.common.backupstores.s3_settings import S3Location, parse_credentials, parse_s3_url
from pyswarm.common.backupstores.swarm_backups import kept_since, outdated, save, saved_times
from pyswarm.common.errors import InvalidArgument, PermissionDenied
from pyswarm.common.security import encrypted_backup
from pyswarm.common.types import Cluster
from pyswarm.common.types.backup_store import BackupStore, BackupStores, RepositoryAccess, S3Credentials
from pyswarm.manager.control.replies import encoded

NAME = "a" * 64


@pytest.mark.parametrize(
    ("url", "location"),
    [
        ("s3://127.0.0.1/bucket", S3Location("127.0.0.1", True, "bucket", "", "")),
        ("S3://LocalHost:9000/bucket/a/b/", S3Location("localhost:9000", True, "bucket", "a/b/", "")),
        ("s3+http://[::1]:80/my.bucket?region=eu-1", S3Location("[::1]:80", False, "my.bucket", "", "eu-1")),
    ],
)
def test_urls(url: str, location: S3Location) -> None:
    assert parse_s3_url(url) == location


@pytest.mark.parametrize(
    "url",
    ["", "s3://bucket", "s3:///bucket", "http://localhost/bucket", "s3://localhost:99999/bucket",
     "s3://localhost/bucket/../other", "s3://localhost/bucket\n", "s3://me:hunter2@localhost/bucket"],
)  # fmt: skip
def test_a_url_has_to_name_its_server_and_bucket(url: str) -> None:
    with pytest.raises(InvalidArgument) as refused:
        parse_s3_url(url)
    assert "hunter2" not in str(refused.value)


@pytest.mark.parametrize(
    "content",
    [
        b"me:se/cr+et=\n",
        "me:se/cr+et=\r\n".encode("utf-16"),
        b'\xef\xbb\xbfexport AWS_ACCESS_KEY_ID="me"\r\n# offsite\r\nexport AWS_SECRET_ACCESS_KEY=se/cr+et=\r\n',
        b"[default]\naws_access_key_id = me\naws_secret_access_key = se/cr+et=\nregion = x\n",
    ],
)
def test_credentials_in_their_usual_forms(content: bytes) -> None:
    assert parse_credentials(content, "secret s") == S3Credentials(access_key="me", secret_key="se/cr+et=")


@pytest.mark.parametrize(
    "content",
    [b"", b"hunter2", b"\xff", b":hunter2", b"AWS_SECRET_ACCESS_KEY=hunter2:x", b"a:hunter2\nb:c",
     b"aws_access_key_id=a\naws_secret_access_key=hunter2\naws_access_key_id=b"],
)  # fmt: skip
def test_other_credentials_are_refused_without_quoting_them(content: bytes) -> None:
    with pytest.raises(InvalidArgument, match=r"^secret s has") as refused:
        parse_credentials(content, "secret s")
    assert "hunter2" not in str(refused.value)


def test_a_recovery_key_may_be_copied_carelessly_but_not_in_part() -> None:
    key = new_recovery_key()
    assert parse_recovery_key(f"  {key[:30].lower()}\r\n{key[30:]}\n") == key
    with pytest.raises(InvalidArgument, match="not a recovery key"):
        parse_recovery_key(key[:-1])


def test_all_that_the_command_prints_is_a_key(capsys: pytest.CaptureFixture[str]) -> None:
    key = new_recovery_key()
    print_key(key)
    printed = capsys.readouterr().out
    assert parse_recovery_key(printed) == parse_recovery_key(printed.replace("\n", "\r\n") * 2) == key
    for wrong in (key[:-1], key + "A"):
        with pytest.raises(InvalidArgument, match="not a recovery key"):
            parse_recovery_key(printed.replace(key, wrong))
    with pytest.raises(InvalidArgument, match="2 different recovery keys"):
        parse_recovery_key(printed + new_recovery_key())


@pytest.mark.parametrize("access", RepositoryAccess)
def test_no_grant_covers_the_records(access: RepositoryAccess) -> None:
    for request in (StoreRequest("list", "records"), StoreRequest("put", "records", "a" * 64)):
        with pytest.raises(PermissionDenied):
            authorize(request, access)


def test_passwords_are_derived_as_in_every_release() -> None:
    password = repository_password("PYSWARM-RECOVERY-1-" + "A" * 40, "v1")
    assert password == "18de289c1b2fe3036369a254e37b3f3fbc883854807155c69f7bcca6c1bd4fb5"


def test_clients_and_logs_get_no_key() -> None:
    store = BackupStore(name="offsite", credentials=S3Credentials(access_key="me", secret_key="hunter2"))
    cluster = Cluster(id="c", backup_stores=BackupStores(recovery_key="hunter2", stores=(store,)))
    assert b"hunter2" not in encoded(cluster)
    assert "hunter2" not in repr(cluster.backup_stores)


@pytest.mark.parametrize(
    ("access", "allowed"),
    [
        (RepositoryAccess.READ, {"get data", "put locks", "delete locks"}),
        (RepositoryAccess.APPEND, {"get data", "put locks", "delete locks", "put data"}),
        (RepositoryAccess.DELETE, {"get data", "put locks", "delete locks", "put data", "delete data"}),
    ],
)
def test_what_each_access_allows(access: RepositoryAccess, allowed: set[str]) -> None:
    for verb, kind in (
        ("get", "data"),
        ("put", "locks"),
        ("delete", "locks"),
        ("put", "data"),
        ("delete", "data"),
    ):
        if f"{verb} {kind}" in allowed:
            authorize(StoreRequest(verb, kind, NAME), access)
        else:
            with pytest.raises(PermissionDenied):
                authorize(StoreRequest(verb, kind, NAME), access)


@pytest.mark.parametrize(
    "path", ["/data/../../other/config", "/locks/../config", "/../other/", "/config/x", "/keys"]
)
def test_no_request_leaves_its_repository(path: str) -> None:
    with pytest.raises(InvalidArgument):
        authorize(parse_request("DELETE", path, ""), RepositoryAccess.DELETE)


def test_nothing_is_overwritten_with_other_content(tmp_path: Path) -> None:
    store = DiskStore(tmp_path, "h1", lambda: 1000)

    def put(kind: FileType, body: bytes, named_after: bytes | None = None) -> None:
        name = "" if kind == "config" else hashlib.sha256(named_after or body).hexdigest()
        execute(store, "v1", RepositoryAccess.APPEND, StoreRequest("put", kind, name), body)

    put("keys", b"key")
    put("config", b"config")
    put("data", b"pack")
    before = {key: store.get(key) for key in store.sizes("volumes")}
    put("config", b"config")  # retries
    put("data", b"pack")
    with pytest.raises(InvalidArgument, match="does not match its name"):
        put("data", b"evil", named_after=b"pack")
    for kind in ("config", "keys"):
        with pytest.raises(PermissionDenied):
            put(kind, b"evil")
    assert {key: store.get(key) for key in store.sizes("volumes")} == before


def test_each_day_keeps_a_backup_of_the_swarm_after_a_clock_was_ahead(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(encrypted_backup, "_SCRYPT_COST", 2)
    store, key = DiskStore(tmp_path, "h1", lambda: 10**9), new_recovery_key()
    began = datetime(2030, 1, 1, tzinfo=UTC)
    save(store, key, b"", began)
    save(store, key, b"", began + timedelta(days=80))
    assert kept_since(store, key, began + timedelta(days=80)) == began
    for hours in range(0, 10 * 24, 6):
        save(store, key, b"", began + timedelta(hours=hours))
    assert len({time.date() for time in saved_times(store, key)}) == 1 + 10


def test_the_newest_backups_of_the_swarm_are_kept_and_one_a_day() -> None:
    times = [datetime(2030, 1, 1, tzinfo=UTC) + timedelta(hours=hours) for hours in range(40 * 24)]
    kept = sorted(set(times) - set(outdated(times)))
    assert kept == times[11 * 24 - 1 : -24 : 24] + times[-5:]
