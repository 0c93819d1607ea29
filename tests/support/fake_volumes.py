"""The volumes of a cluster without engines."""

from typing import Any

from pyswarm.common.errors import InUse, NotFound
from pyswarm.common.types import Volume, VolumeInfo
from pyswarm.proto.control.base_client import Warn
from support.fake_files import labelled, matches


class FakeVolumes:
    """The volumes of ``FakeControl``, and the nodes that do not answer."""

    def __init__(self) -> None:
        self.volumes: list[VolumeInfo] = []
        self.silent_nodes: list[str] = []

    async def list_volumes(
        self, filters: Any = None, node: str = "", name: str = "", warn: Warn = print
    ) -> list[VolumeInfo]:
        for silent in self.silent_nodes:
            if node in ("", silent):
                warn(f"node {silent} does not answer")

        def passes(volume: VolumeInfo) -> bool:
            return (
                (not node or node in (volume.node_id, volume.hostname))
                and (not name or volume.name == name)
                and matches(filters, "name", volume.name.__contains__)
                and matches(filters, "driver", volume.driver.__eq__)
                and matches(filters, "node", lambda ref: ref in (volume.node_id, volume.hostname))
                and labelled(filters, volume.labels)
                and matches(
                    filters,
                    "dangling",
                    lambda text: (text in ("1", "true")) != bool(volume.used_by or volume.claims),
                )
            )

        return [volume for volume in self.volumes if passes(volume)]

    async def kept_volumes(self, filters: Any = None) -> list[Volume]:
        return [
            Volume(id=f"{volume.node_id}/{volume.name}", node_id=volume.node_id, claims=volume.claims)
            for volume in self.volumes
            if volume.claims
            and matches(filters, "node", volume.node_id.__eq__)
            and matches(filters, "name", volume.name.__eq__)
        ]

    async def remove_volume(
        self,
        name: str,
        node: str = "",
        force: bool = False,
        all_nodes: bool = False,
        must_keep: Any = (),
        deletion_id: str = "",
    ) -> None:
        found = await self.list_volumes(node=node, name=name)
        if not found and not force:
            raise NotFound(f"Error: No such volume: {name}")
        for volume in found:
            if volume.used_by:
                raise InUse(f"remove {name}: volume is in use - [{', '.join(volume.used_by)}]")
            self.volumes.remove(volume)

    async def prune_volumes(
        self, filters: Any = None, node: str = "", warn: Warn = print, must_keep: Any = ()
    ) -> list[VolumeInfo]:
        found = await self.list_volumes(filters, node, warn=warn)
        anonymous = (filters or {}).get("all") == ["false"]
        gone = [v for v in found if not v.used_by and not v.claims and (len(v.name) == 64 or not anonymous)]
        self.volumes = [v for v in self.volumes if v not in gone]
        return gone
