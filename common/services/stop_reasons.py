"""The texts in a task's stop reason or error that other components and clients recognize."""

from typing import Final

#: Begins the reason of a task that ended and stays in its slot as it is.
NOT_RESTARTED: Final = "not restarted: "
#: How the error of a task begins that an operation on its volume keeps from starting.
HELD = "waiting for the "
#: How the error of a sidecar's task begins while the task whose network it uses has no node.
AWAITS_NETWORK: Final = "it needs the network of task "
#: The reason of a task that leaves its node because its sidecars cannot run there.
SIDECAR_UNFIT: Final = "a sidecar cannot run on its node"
#: The reason of a task that leaves its node, because a Traefik proxy and the services behind it must share another
#: node.
GROUP_ELSEWHERE: Final = "its group is on another node"
#: The reason of a sidecar's task that is replaced together with its owner's.
NETWORK_ENDED: Final = "the task whose network it used has ended"
