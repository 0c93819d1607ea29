"""Decides which node saves an image outside its engine. Pure.

Second copies do not help against a prune, because cron starts it on all hosts at the same time. So:

- Each image that a service needs and that may be in no registry is saved on one node that answers.
- A node that has saved the image keeps it. Otherwise a node is chosen that has the image, and room for twice its
  size. The nodes are tried in a fixed order, so that the builds of a project share their saved layers.
- A node without any room left keeps its saved images only until a node with room has saved them too.
- A node takes no image of a foreign CPU architecture from the swarm. So it saves for itself what it runs for such
  a service: the service's image by emulation, or else its own image of that name.
- A node also saves its own image for a service that is pinned to no image, unless a registry has given it.
- A node deletes every other saved image.
"""

from collections.abc import Collection, Iterable, Mapping
from typing import NamedTuple

from pyswarm.common.docker.architecture import can_run
from pyswarm.common.docker.image_needs import NeededImage
from pyswarm.common.types.image import ImageInventory


class SavingNeed(NamedTuple):
    """An image that has to be saved for a service: on the node ``node_id``, or on any node if that is empty."""

    service: str
    key: str
    node_id: str = ""


def saving_needs(
    images: Collection[NeededImage], machines: Mapping[str, str], inventories: Mapping[str, ImageInventory]
) -> set[SavingNeed]:
    """Returns what has to be saved for the needed ``images``. ``machines`` has each node's CPU architecture."""
    needs = {SavingNeed(needed.service, needed.key) for needed in images if needed.key}
    listed = (image for inventory in inventories.values() for image in inventory.images)
    made_for = {image.key: image.architecture for image in listed if image.architecture}
    for node_id, inventory in inventories.items():
        by_key = {image.key: image for image in inventory.images if image.key}
        by_name = {name: image for image in inventory.images if image.key for name in image.names}
        for needed in images:
            image = by_key.get(needed.key) or by_name.get(needed.name)
            if image is None or not machines.get(node_id):
                continue
            if not needed.key:
                is_needed_here = not image.digests
            elif needed.key in made_for:
                is_needed_here = not can_run(machines[node_id], made_for[needed.key])
            else:
                # The nodes with the service's image are silent, which is no reason to delete anything.
                is_needed_here = image.key in inventory.saved
            if is_needed_here:
                needs.add(SavingNeed(needed.service, image.key, node_id))
    return needs


def plan_saving(needs: Collection[SavingNeed], inventories: Mapping[str, ImageInventory]) -> dict[str, list[str]]:
    """Returns, by node ID, the content hashes of the images that each node has to have saved. A node is left out
    if it has nothing to save or to delete.
    """
    orders: dict[str, list[str]] = {node_id: [] for node_id, inventory in inventories.items() if inventory.saved}
    anywhere = {need.key for need in needs if not need.node_id}
    own = {(need.node_id, need.key) for need in needs if need.node_id}
    unsaved = set(anywhere)
    cramped = {node_id for node_id in orders if not inventories[node_id].room_to_save_bytes}
    for node_id in (*sorted(orders.keys() - cramped), *sorted(cramped)):
        saved = inventories[node_id].saved
        orders[node_id] = sorted(key for key in saved if key in unsaved or (node_id, key) in own)
        unsaved.difference_update(orders[node_id])
    unsaved = anywhere - {key for node_id in orders.keys() - cramped for key in orders[node_id]}
    for node_id in sorted(inventories):
        room_bytes = inventories[node_id].room_to_save_bytes
        for image in inventories[node_id].images:
            is_wanted = image.key in unsaved or (node_id, image.key) in own
            if is_wanted and image.key not in orders.get(node_id, ()) and 2 * image.size_bytes < room_bytes:
                orders.setdefault(node_id, []).append(image.key)
                unsaved.discard(image.key)
                room_bytes -= image.size_bytes
    return orders


def unmet_needs(
    needs: Iterable[SavingNeed],
    inventories: Mapping[str, ImageInventory],
    orders: Mapping[str, Collection[str]],
    before: Collection[SavingNeed],
) -> frozenset[SavingNeed]:
    """Returns the needs whose image is not saved, once for each node that has the image and could meet the need.

    An image that ``orders`` tell a node to save counts as saved, unless its need was already unmet ``before``.
    """
    holders: dict[str, set[str]] = {}
    for node_id, inventory in inventories.items():
        for image in inventory.images:
            holders.setdefault(image.key, set()).add(node_id)
    unmet: set[SavingNeed] = set()
    for need in needs:
        node_ids = [node_id for node_id in holders.get(need.key, ()) if need.node_id in ("", node_id)]
        if not any(need.key in inventories[node_id].saved for node_id in node_ids):
            on_nodes = {need._replace(node_id=node_id) for node_id in node_ids}
            is_ordered = any(need.key in orders.get(node_id, ()) for node_id in node_ids)
            unmet |= on_nodes.intersection(before) if is_ordered else on_nodes
    return frozenset(unmet)
