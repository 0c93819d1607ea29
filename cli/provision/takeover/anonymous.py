"""Gives anonymous volumes back to Docker Swarm, which mounts an existing volume only if the spec names it. Pure.

The added mount's source is a template that names each replica's volume. For a further replica it is empty, which
means a new anonymous volume. A label marks the mount, so that a later takeover can remove it again.
"""

from collections.abc import Mapping

from pyswarm.cli.api.types.specs import Mount, ServiceSpec
from pyswarm.common.docker.image_volumes import clean_path

#: ``image`` on a mount that was added for a ``VOLUME`` of the image, and ``mount`` on one that only got a source.
_LABEL = "com.pyswarm.anonymous-volume"


def name_volumes(spec: ServiceSpec, volumes: Mapping[str, Mapping[str, str]]) -> None:
    """Changes a spec so that its replicas mount these volumes. Their names are given by the path in the container,
    and then by the replica's slot or, in a global service, its node's ID.
    """
    unname_volumes(spec)
    container = spec["TaskTemplate"]["ContainerSpec"]
    for target, names in sorted(volumes.items()):
        mounts = container.setdefault("Mounts", [])
        own = next((mount for mount in mounts if clean_path(mount["Target"]) == target), None)
        if own is not None and (own.get("Source") or own["Type"] != "volume"):
            continue
        mount: Mount = own if own is not None else {"Type": "volume", "Target": target}
        mount["Source"] = "".join(
            f'{{{{if eq .Task.Slot "{slot}"}}}}{name}{{{{end}}}}' for slot, name in sorted(names.items())
        )
        options = mount.setdefault("VolumeOptions", {})
        options["Labels"] = {**(options.get("Labels") or {}), _LABEL: "image" if own is None else "mount"}
        if own is None:
            mounts.append(mount)


def unname_volumes(spec: ServiceSpec) -> None:
    """Takes back what ``name_volumes`` has done to a spec."""
    mounts = spec["TaskTemplate"].get("ContainerSpec", {}).get("Mounts") or []
    for mount in list(mounts):
        options = mount.get("VolumeOptions") or {}
        origin = (options.get("Labels") or {}).pop(_LABEL, "")
        if origin == "image":
            mounts.remove(mount)
        elif origin:
            del mount["Source"]
