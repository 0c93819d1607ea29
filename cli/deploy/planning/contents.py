"""Asks the leader for the changes that a client cannot see: contents of secrets, and new builds of images."""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.deploy.stack.deployment import StackFile
from pyswarm.cli.deploy.stack.leader_check import by_field, in_batches
from pyswarm.cli.specs.file_references import REFERENCE_KEYS, references_in
from pyswarm.cli.specs.file_versions import newest_version

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SecretOrConfig
    from pyswarm.cli.api.types.specs import ServiceSpec

FileKey = tuple[str, str]


class ContentChanges(NamedTuple):
    """Which secrets, configs and built images of a stack a deployment would change in the swarm.

    ``versions`` maps the kind and name of each secret and config to the number of its newest version in the swarm,
    or to None if a deployment would create it or give it a new version. A content that was updated by hand stays
    until its file changes. The files in ``same`` need no update at all. ``rebuilt`` are the services whose image
    has a new build. An update of the ``unsettled`` services would pin their image for the first time, or warn of
    the image, for example because a host has not said whether it has a new build.
    """

    versions: dict[FileKey, int | None]
    same: set[FileKey]
    rebuilt: set[str]
    unsettled: set[str]

    def outdated_in(self, spec: ServiceSpec) -> list[FileKey]:
        """Returns the kinds and names of the project's secrets and configs of which a service with this spec has
        another version than a deployment would give it.
        """
        used = {key: newest_version(reference) for key, reference in references_in(spec)}
        return sorted(key for key, version in used.items() if self.versions.get(key, version) != version)


def compare_contents(
    client: Client, stack: str, files: list[StackFile], services: Collection[str]
) -> ContentChanges:
    """Asks the leader which of the ``files`` would give the stack's secrets and configs a new version, and which
    of the ``services`` have a newer build of their image.
    """
    stored: dict[FileKey, SecretOrConfig] = {}
    for kind in sorted({file.kind for file in files}):
        for found in listed(client, f"{kind}s", stack):
            stored[kind, found["Spec"]["Name"]] = found
    existing = [file for file in files if file.key in stored]
    versions: dict[FileKey, int | None] = dict.fromkeys(file.key for file in files)
    changed, rebuilt, unsettled = _ask_leader(client, existing, sorted(services))
    kept = [file for file in existing if file.key not in changed]
    versions |= {file.key: newest_version(stored[file.key]) for file in kept}
    # A secret or config that was updated by hand is sent too: only the answer to that request tells whether it
    # differs from its file.
    same = {
        file.key
        for file in kept
        if stored[file.key]["Spec"]["Labels"] == file.spec["Labels"]
        and not stored[file.key].get("Pyswarm", {}).get("ChangedSinceDeploy")
    }
    return ContentChanges(versions, same, rebuilt, unsettled)


def _ask_leader(
    client: Client, files: list[StackFile], services: list[str]
) -> tuple[set[FileKey], set[str], set[str]]:
    """Asks the leader, and returns the kinds and names of the secrets and configs in ``files`` whose content has
    changed, the names of the ``services`` whose image was rebuilt, and those whose image is unsettled.
    """
    changed: set[FileKey] = set()
    rebuilt: set[str] = set()
    unsettled: set[str] = set()
    if not files and not services:
        return changed, rebuilt, unsettled
    fields = {kind: keys.references for kind, keys in REFERENCE_KEYS.items()}
    for batch in in_batches(file.part for file in files):
        answer = client.post("/pyswarm/stacks/compare", {**by_field(batch), "Services": services})
        changed.update((kind, name) for kind, field in fields.items() for name in answer[field])
        rebuilt.update(answer["Services"])
        # The previous release lacks this field, so any image may be unsettled.
        unsettled.update(answer.get("UnsettledServices", services))
        services = []
    return changed, rebuilt, unsettled
