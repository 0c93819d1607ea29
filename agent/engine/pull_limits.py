"""Backs off from pulls that a registry has refused because of its rate limit. The caller passes in the time.

By default, rejected tasks are replaced every few seconds, and each new task would pull again. Other refusals are
not remembered here, because users correct their cause and expect the next task to run.
"""

from typing import NamedTuple

from pyswarm.common.docker.image import repository_of
from pyswarm.common.docker.registry_refusals import RegistryRefusal, refusal_in
from pyswarm.common.runtime.recent import remember
from pyswarm.common.types import RegistryAuth

#: The first and the longest backoff, which doubles with each refusal. The kubelet has the same bounds.
FIRST_WAIT_S, MAX_WAIT_S = 10.0, 300.0
_MAX_REMEMBERED = 1000


class _Refusal(NamedTuple):
    reason: str
    at_s: float
    wait_s: float


class PullLimits:
    """Remembers the pulls that a registry refused because of its rate limit, and how long to back off. It keeps
    them by repository and credentials, because each login has its own limit.
    """

    def __init__(self) -> None:
        self._refusals: dict[tuple[str, RegistryAuth], _Refusal] = {}

    def refusal(self, image: str, auth: RegistryAuth, now_s: float) -> str:
        """Returns the registry's last rate-limit message while the backoff lasts, or an empty string if the image
        may be pulled.
        """
        last = self._refusals.get((repository_of(image), auth))
        return last.reason if last is not None and now_s < last.at_s + last.wait_s else ""

    def note(self, image: str, auth: RegistryAuth, reason: str, now_s: float, status: int = 0) -> None:
        """Records the result of a pull: a rate-limit error starts or doubles the backoff, and any other result
        clears it. ``reason`` is the pull's error, or empty after a success, and ``status`` is its HTTP status.
        """
        key = repository_of(image), auth
        last = self._refusals.pop(key, None)
        if refusal_in(reason, status) is RegistryRefusal.RATE_LIMIT:
            wait_s = FIRST_WAIT_S if last is None else min(2 * last.wait_s, MAX_WAIT_S)
            remember(self._refusals, key, _Refusal(reason, now_s, wait_s), _MAX_REMEMBERED)
