"""Makes sure that only admins get at the secrets with the credentials of DNS zones. Pure.

Whoever may change a service can read its secrets, so no service may have a zone's secret.
"""

from pyswarm.common.docker.secret_versions import file_of
from pyswarm.common.errors import InUse, InvalidArgument, PermissionDenied
from pyswarm.common.types import Config, Secret, Service, User
from pyswarm.common.types.zone import Zone
from pyswarm.manager.consensus.state.references import keys_in, users_of
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.zones.credentials import read_credentials


def require_no_service(view: View, secret: Secret) -> None:
    """Raises InUse if a service has the secret, or would get it by a rollback. The secret is meant to hold the
    credentials of a DNS zone, which no service may read.
    """
    service = next(iter(users_of(view, secret, previous=True)), None)
    if service is not None:
        raise InUse(f"service {service.spec.name} has the secret {secret.spec.name}: give the zone one of its own")


def require_no_zone_secret(view: View, service: Service) -> None:
    """Raises InvalidArgument if the service's spec refers to a secret that holds the credentials for the provider
    of a DNS zone.
    """
    if not len(view.zones):
        return
    for kind, version in keys_in(service.spec):
        if kind == "secret" and _zones_of(view, version) and (secret := view.secrets.get(version)):
            raise InvalidArgument(
                f"secret {secret.spec.name} has the credentials of a DNS zone: give the service one of its own"
            )


def require_no_zone(view: View, file: Secret | Config) -> None:
    """Raises InUse if the secret holds the credentials for the provider of one of the swarm's DNS zones."""
    if zones := _zones_of(view, file.id):
        raise InUse(f"secret '{file.spec.name}' is in use by the DNS zone {zones[0].name}")


def check_new_credentials(view: View, file: Secret | Config, data: bytes, caller: User | None) -> None:
    """Checks an update of a secret that DNS zones use. Raises PermissionDenied if there is a ``caller`` who is not
    an admin, and InvalidArgument unless ``data`` has well-formed credentials for each zone's provider. Does
    nothing for any other secret or config.
    """
    for zone in _zones_of(view, file.id):
        if caller is not None and caller.role != "admin":
            raise PermissionDenied(f"secret {file.spec.name} has the credentials of a DNS zone: ask an admin")
        read_credentials(zone.spec.provider, file.spec.name, data)


def _zones_of(view: View, version_id: str) -> list[Zone]:
    return [zone for zone in view.zones.values() if zone.spec.secret_id == file_of(version_id)]
