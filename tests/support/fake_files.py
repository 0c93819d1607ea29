"""The secrets and configs of a cluster without a store."""

import itertools
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from pyswarm.common.docker.secret_versions import version_id
from pyswarm.common.docker.secrets_configs import FileKey, FileKind, file_keys, key_of
from pyswarm.common.errors import (
    AlreadyExists,
    InUse,
    InvalidArgument,
    NotFound,
    UpdateOutOfSequence,
)
from pyswarm.common.ids import new_id
from pyswarm.common.types import (
    Config,
    FileHistory,
    FileVersion,
    Secret,
    Service,
    Task,
    Version,
    timestamp,
)
from pyswarm.manager.control.validate.secrets_configs import check_file_spec, check_file_update
from pyswarm.manager.resources.fileversions.following import with_versions

NOW = timestamp(1_700_000_000)


def find(table: dict[str, Any], ref: str, kind: str, name: Callable[[Any], str]) -> Any:
    if ref in table:
        return table[ref]
    named = [obj for obj in table.values() if name(obj) == ref]
    if len(named) == 1:
        return named[0]
    prefixed = [obj for obj in table.values() if obj.id.startswith(ref)]
    if len(prefixed) > 1:
        raise InvalidArgument(f"{kind} {ref} is ambiguous ({len(prefixed)} matches found)")
    if not prefixed:
        raise NotFound(f"{kind} {ref} not found")
    return prefixed[0]


def matches(filters: Any, name: str, test: Callable[[str], bool]) -> bool:
    values = (filters or {}).get(name)
    return not values or any(test(value) for value in values)


def labelled(filters: Any, labels: dict[str, str]) -> bool:
    wanted = [text.partition("=") for text in (filters or {}).get("label", ())]
    return all(key in labels and (not has_value or labels[key] == value) for key, has_value, value in wanted)


class FakeFiles:
    """The secrets and configs of ``FakeControl``."""

    def __init__(self) -> None:
        self._index = itertools.count(10)
        self.services: dict[str, Service] = {}
        self.tasks: dict[str, Task] = {}
        self.secrets: dict[str, Secret] = {}
        self.configs: dict[str, Config] = {}
        #: The stacks whose deployments brought new versions.
        self.deployed: list[str] = []

    def _version(self) -> Version:
        return Version(index=next(self._index))

    def _new_file(self, table: dict[str, Any], of: type[Any], kind: str, spec: Any) -> Any:
        check_file_spec(spec)
        if any(f.spec.name == spec.name for f in table.values()):
            raise AlreadyExists(f"rpc error: code = AlreadyExists desc = {kind} {spec.name} already exists")
        made = of(id=new_id(), version=self._version(), created_at=NOW, updated_at=NOW, spec=spec)
        table[made.id] = made
        return made

    def _change(self, table: dict[str, Any], found: Any, version: int, spec: Any, stack: str) -> Any:
        check_file_update(found.spec, spec)
        if version != found.version.index:
            raise UpdateOutOfSequence
        number = found.number
        if spec.data in (b"", found.spec.data):
            spec = replace(found.spec, labels=spec.labels)
        else:
            number += 1
            self.deployed.append(stack)
            self._follow(key_of(found), version_id(found.id, number))
        table[found.id] = replace(found, version=self._version(), spec=spec, number=number)
        return table[found.id]

    def _with_new_content(self, table: dict[str, Any], specs: list[Any]) -> list[str]:
        stored = {file.spec.name: file.spec.data for file in table.values()}
        return [spec.name for spec in specs if spec.data != stored[spec.name]]

    def _follow(self, key: FileKey, version: str) -> None:
        """Gives services a new version, and also their tasks, which are not replaced here."""
        for service in self.services.values():
            if not service.spec.mode.is_job:
                template = with_versions(service.spec.task_template, {key: version})
                self.services[service.id] = replace(service, spec=replace(service.spec, task_template=template))
        for task in self.tasks.values():
            self.tasks[task.id] = replace(task, spec=self.services[task.service_id].spec.task_template)

    async def file_history(self, kind: FileKind, ref: str) -> FileHistory:
        file = self.secrets[ref] if kind == "secret" else self.configs[ref]
        return FileHistory(
            versions=tuple(FileVersion(number=n, created_at=NOW) for n in range(1, file.number + 1))
        )

    def _listed(self, table: dict[str, Any], filters: Any) -> list[Any]:
        return [
            f
            for f in table.values()
            if matches(filters, "name", f.spec.name.startswith)
            and matches(filters, "names", f.spec.name.__eq__)
            and matches(filters, "id", f.id.startswith)
            and labelled(filters, f.spec.labels)
        ]

    def _drop_file(self, table: dict[str, Any], found: Any, kind: str) -> None:
        for service in self.services.values():
            if (kind, found.id) in file_keys(service.spec.task_template.container_spec):
                raise InUse(f"{kind} '{found.spec.name}' is in use by the following service: {service.spec.name}")
        del table[found.id]

    async def get_secret(self, ref: str) -> Secret:
        found = find(self.secrets, ref, "secret", lambda s: s.spec.name)
        return replace(found, spec=replace(found.spec, data=b""))

    async def list_secrets(self, filters: Any = None) -> list[Secret]:
        return [replace(s, spec=replace(s.spec, data=b"")) for s in self._listed(self.secrets, filters)]

    async def create_secret(self, spec: Any) -> Secret:
        return self._new_file(self.secrets, Secret, "secret", spec)

    async def update_secret(self, ref: str, version: int, spec: Any, stack: str = "") -> Secret:
        return self._change(self.secrets, self.secrets[(await self.get_secret(ref)).id], version, spec, stack)

    async def remove_secret(self, ref: str) -> None:
        self._drop_file(self.secrets, await self.get_secret(ref), "secret")

    async def get_config(self, ref: str) -> Config:
        return find(self.configs, ref, "config", lambda c: c.spec.name)

    async def list_configs(self, filters: Any = None) -> list[Config]:
        return self._listed(self.configs, filters)

    async def create_config(self, spec: Any) -> Config:
        return self._new_file(self.configs, Config, "config", spec)

    async def update_config(self, ref: str, version: int, spec: Any, stack: str = "") -> Config:
        return self._change(self.configs, await self.get_config(ref), version, spec, stack)

    async def remove_config(self, ref: str) -> None:
        self._drop_file(self.configs, await self.get_config(ref), "config")
