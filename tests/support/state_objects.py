"""Objects for tests of the store."""

from pyswarm.common.types import (
    ContainerSpec,
    Network,
    NetworkSpec,
    Service,
    ServiceSpec,
    TaskSpec,
)
from pyswarm.manager.consensus.state import Store, Transaction, entry


def service(id: str, name: str, image: str = "busybox") -> Service:
    template = TaskSpec(container_spec=ContainerSpec(image=image))
    return Service(id=id, spec=ServiceSpec(name=name, task_template=template))


def network(id: str, name: str, subnet: str, vni: int, gateway: str = "") -> Network:
    return Network(id=id, spec=NetworkSpec(name=name), subnet=subnet, vni=vni, gateway=gateway)


async def add(store: Store, *objects: entry.Stored) -> None:
    def build(tx: Transaction) -> None:
        for obj in objects:
            tx.create(obj)

    await store.update(build)
