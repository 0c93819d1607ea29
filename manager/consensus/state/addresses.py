"""Says who may have an address on a network. Pure.

- A virtual IP or a fixed address belongs to one service.
- A task gets a dynamic address only if no service and no other task has that address.
- The tasks of a service share its fixed address, so that a replacement can be prepared while the old task runs.
- A service can take a fixed address from its own task, and from a task that is being shut down.
"""

from pyswarm.common.types import Service, Task
from pyswarm.manager.consensus.state.tables import AddressKey, held_addresses
from pyswarm.manager.consensus.state.view import View


def dynamic_addresses(task: Task) -> list[AddressKey]:
    """Returns the network ID and address of each address that the task holds, except for its fixed addresses."""
    return [key for key in held_addresses(task) if key[0] not in task.spec.fixed_addresses]


def rival_for(view: View, service_id: str, key: AddressKey) -> Service | Task | None:
    """Returns the service or task that keeps the service ``service_id`` from having ``key`` as a fixed address, or
    None.
    """
    owner = view.services.by_address(*key)
    if owner is not None:
        return None if owner.id == service_id else owner
    for task in view.tasks.sharing_address(*key):
        stays = task.is_wanted and (task.is_attachment or task.service_id in view.services)
        if stays and task.service_id != service_id and key in dynamic_addresses(task):
            return task
    return None
