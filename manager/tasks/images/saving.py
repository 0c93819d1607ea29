"""Decides which node saves an image outside its engine. Pure.

Second copies do not help against a prune, because cron starts it on all hosts at the same time. So:

- Each image that a service needs and that may be in no registry is saved on one node that answers.
- A node that has saved the image keeps it. Otherwise a node is chosen that has the image, and room for twice its
  size. The nodes are tried in a fixed order, so that the builds of a project share their saved layers.
- A node without any room left keeps its saved images only until a node with room has saved them too.
- A node deletes every other saved image.
"""

from collections.abc import Iterable, Mapping

from pyswarm.common.types.image import ImageInventory


def plan_saving(keys: Iterable[str], inventories: Mapping[str, ImageInventory]) -> dict[str, list[str]]:
    """Returns, by node ID, the content hashes of the images that each node has to have saved. ``keys`` are those
    of the needed images. A node is left out if it has nothing to save or to delete.
    """
    orders: dict[str, list[str]] = {node_id: [] for node_id, inventory in inventories.items() if inventory.saved}
    unsaved = set(keys)
    cramped = {node_id for node_id in orders if not inventories[node_id].room_to_save_bytes}
    for node_id in (*sorted(orders.keys() - cramped), *sorted(cramped)):
        orders[node_id] = sorted(unsaved.intersection(inventories[node_id].saved))
        unsaved.difference_update(orders[node_id])
    unsaved.update(key for node_id in cramped for key in orders[node_id])
    for node_id in sorted(inventories):
        room_bytes = inventories[node_id].room_to_save_bytes
        for image in inventories[node_id].images:
            if image.key in unsaved and 2 * image.size_bytes < room_bytes:
                orders.setdefault(node_id, []).append(image.key)
                unsaved.remove(image.key)
                room_bytes -= image.size_bytes
    return orders
