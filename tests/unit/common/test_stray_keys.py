"""Which keys of a repository restic sees, and which keys a request can remove."""

import hashlib
import json
import os
from pathlib import Path

import msgspec
import pytest
from support.restic_stores import PASSWORD, key_file, sealed

from pyswarm.common.backupstores.disk import DiskStore
from pyswarm.common.backupstores.key_files import opens_config
from pyswarm.common.backupstores.requests import StoreRequest, authorize, execute, listed_names
from pyswarm.common.backupstores.stray_keys import StrayKeyFilter
from pyswarm.common.errors import PermissionDenied
from pyswarm.common.types.backup_store import RepositoryAccess

KEY = os.urandom(64)
CONFIG, RIGHT_FILE, STRAY_FILE = sealed(KEY, b"{}"), key_file(KEY), key_file(os.urandom(64))
RIGHT, STRAY = (hashlib.sha256(content).hexdigest() for content in (RIGHT_FILE, STRAY_FILE))


class Repository:
    """A repository with a config, its key and a stray key."""

    def __init__(self, directory: Path) -> None:
        self.store = DiskStore(directory, "h1", lambda: 2**20)
        self.access, self.knows_only_key = RepositoryAccess.APPEND, True
        self.writes: list[StoreRequest] = []
        for key, content in {"config": CONFIG, f"keys/{RIGHT}": RIGHT_FILE, f"keys/{STRAY}": STRAY_FILE}.items():
            self.store.put(f"volumes/v/{key}", content)

    async def send(self, request: StoreRequest, body: bytes) -> bytes:
        if not self.knows_only_key:
            request = msgspec.structs.replace(request, only_key="")
        authorize(request, self.access)
        if request.verb in ("put", "delete"):
            self.writes.append(request)
        return execute(self.store, "v", self.access, request, body)

    def add_snapshot(self) -> None:
        self.store.put(f"volumes/v/snapshots/{'a' * 64}", b"snapshot")

    def stored_keys(self) -> set[str]:
        return {key[-64:] for key in self.store.sizes("volumes/v/keys")}

    async def shown_keys(self, password: str = PASSWORD) -> set[str]:
        return listed_names(await StrayKeyFilter(self.send, password).send(StoreRequest("list", "keys"), b""))


@pytest.fixture
def repository(tmp_path: Path) -> Repository:
    return Repository(tmp_path)


async def test_a_stray_key_is_removed_while_there_is_no_snapshot(repository: Repository) -> None:
    assert await repository.shown_keys() == repository.stored_keys() == {RIGHT}


async def test_a_repository_with_a_snapshot_is_only_read(repository: Repository) -> None:
    repository.add_snapshot()
    assert (await repository.shown_keys(), repository.writes) == ({RIGHT}, [])


@pytest.mark.parametrize(
    ("access", "knows_only_key"), [(RepositoryAccess.READ, True), (RepositoryAccess.APPEND, False)]
)
async def test_a_stray_key_is_hidden_from_a_reader_and_with_a_store_of_an_earlier_release(
    repository: Repository, access: RepositoryAccess, knows_only_key: bool
) -> None:
    repository.access, repository.knows_only_key = access, knows_only_key
    assert (await repository.shown_keys(), repository.stored_keys()) == ({RIGHT}, {RIGHT, STRAY})


async def test_all_keys_stay_if_none_opens_the_config(repository: Repository) -> None:
    assert await repository.shown_keys("other") == repository.stored_keys() == {RIGHT, STRAY}


async def test_no_key_is_shown_without_a_config(repository: Repository) -> None:
    repository.store.delete("volumes/v/config")
    assert (await repository.shown_keys(), repository.stored_keys()) == (set(), {RIGHT, STRAY})


async def test_no_request_removes_the_key_of_a_snapshot(repository: Repository) -> None:
    repository.add_snapshot()
    await repository.send(StoreRequest("put", "config", only_key=STRAY), CONFIG)
    with pytest.raises(PermissionDenied):
        await repository.send(StoreRequest("delete", "keys", RIGHT), b"")
    assert repository.stored_keys() == {RIGHT, STRAY}


async def test_no_request_removes_the_last_key(repository: Repository) -> None:
    await repository.send(StoreRequest("put", "config", only_key="b" * 64), CONFIG)
    assert repository.stored_keys() == {RIGHT, STRAY}


@pytest.mark.parametrize(
    "change",
    [{"N": 3}, {"N": 2**40}, {"N": 2**15, "r": 8, "p": 2**20}, {"r": 0}, {"p": -1}, {"data": ""}, {"salt": 1}],
)
def test_a_malformed_key_file_opens_nothing(change: dict[str, object]) -> None:
    assert opens_config(RIGHT_FILE, PASSWORD, CONFIG)
    assert not opens_config(json.dumps(json.loads(RIGHT_FILE) | change).encode(), PASSWORD, CONFIG)


def test_no_key_opens_a_config_that_is_cut_off() -> None:
    assert not any(opens_config(RIGHT_FILE, PASSWORD, CONFIG[:length]) for length in range(len(CONFIG)))
