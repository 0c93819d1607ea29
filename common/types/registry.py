"""The swarm's own credentials for registries, which services without credentials use."""

from datetime import datetime

from pyswarm.common.types.base import EPOCH, Object
from pyswarm.common.types.service import RegistryAuth


class RegistryLogin(Object, frozen=True):
    """The swarm's stored login to one registry. Clients never get ``auth``."""

    #: The host in the names of the registry's images, or ``docker.io``.
    registry: str
    username: str = ""
    auth: RegistryAuth = RegistryAuth()
    updated_at: datetime = EPOCH
