"""Decides which registry credentials a service stores for pulling its image.

- Credentials in a request are stored with the name of the user who gave them.
- An update without credentials keeps those of the service, as long as its image stays the same, or is
  the new or the old image of an update that has passed a rehearsal with them.
- Another image keeps them only if it is in the same registry, and the caller gave them or may use the swarm's
  logins.
- The tasks of a service without credentials get the swarm's (``manager.access.registries``). If the caller may not
  use those, the service stores ``ANONYMOUS`` instead.
"""

from pyswarm.common.docker.image import registry_of
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.security.registry_auth import is_blank
from pyswarm.common.types import GivenAuth, Service, ServiceSpec
from pyswarm.common.types.drill import ImageChange
from pyswarm.manager.access.registries import ANONYMOUS
from pyswarm.manager.access.users import may_use_logins, require_caller
from pyswarm.manager.consensus.state import View

#: The longest credentials in a request. Most credentials for a registry have a few hundred bytes, but some contain
#: long tokens.
MAX_AUTH_CHARS = 64 * 1024


def auth_in_request(text: str) -> str | None:
    """Returns the registry credentials in a request: None if it has none, and an empty string if they are blank.
    Raises InvalidArgument if they are too long.
    """
    if len(text) > MAX_AUTH_CHARS:
        raise InvalidArgument(
            f"registry credentials have {len(text)} characters, at most {MAX_AUTH_CHARS} are allowed"
        )
    if not text:
        return None
    return "" if is_blank(text) else text


def callers_auth(view: View, auth: str) -> GivenAuth:
    """Returns the registry credentials for a service whose image the caller has chosen: ``auth``, with the name of
    the user who gave it.

    The tasks of a service without credentials get the swarm's. So if ``auth`` is empty and the caller may not use
    the swarm's credentials, the result is ``ANONYMOUS``: explicitly blank credentials, which keep the swarm's from
    being used.
    """
    caller = require_caller(view, ORIGIN.get())
    if auth:
        return GivenAuth(value=auth, given_by=caller.name if caller is not None else "")
    return GivenAuth(value="" if may_use_logins(caller) else ANONYMOUS.value)


def kept_auth(view: View, service: Service, spec: ServiceSpec, auth_from: str) -> GivenAuth:
    """Returns the registry credentials for a service that is updated to ``spec`` by a request without credentials.

    ``auth_from`` chooses between the credentials of the current and of the previous spec (``previous-spec``). The
    service keeps them for the same image, and for a rehearsed image. For another image it keeps them only if the
    registry is the same, as another registry would learn them, and if the caller gave them or may use the swarm's
    own registry credentials. Otherwise the result is empty, so that tasks get the swarm's credentials, or is
    ``ANONYMOUS`` (explicitly blank) if the caller may not use those.
    """
    if auth_from == "previous-spec":
        former, auth = service.previous_spec, service.previous_pull_auth
    else:
        former, auth = service.spec, service.pull_auth
    if former is not None and (former.image == spec.image or _has_passed_rehearsal(view, former, spec.image)):
        return auth
    caller = require_caller(view, ORIGIN.get())
    may_keep = (
        former is not None
        and registry_of(former.image) == registry_of(spec.image)
        and auth.value != ANONYMOUS.value
        and (caller is None or caller.name == auth.given_by or may_use_logins(caller))
    )
    return auth if may_keep else callers_auth(view, "")


def _has_passed_rehearsal(view: View, former: ServiceSpec, image: str) -> bool:
    """Returns whether the change to this image has passed the last rehearsal of the service's project, or undoes
    such a change. The caller has then not chosen the image.
    """
    last = view.rehearsals.get(former.labels.get(STACK_LABEL, ""))
    changes = {ImageChange(former.name, former.image, image), ImageChange(former.name, image, former.image)}
    return last is not None and last.result.outcome == "passed" and not changes.isdisjoint(last.result.plan.images)
