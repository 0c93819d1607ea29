"""The child process that delivers a message with Apprise, or calls a plain URL."""

import signal
from typing import NoReturn

from pyswarm.common.runtime.python_child import serve
from pyswarm.manager.monitoring.notify.protocol import CHILD_TIMEOUT_S, DeliveryOrder, DeliveryOutcome, OutOfTime
from pyswarm.manager.monitoring.notify.webhook import call_url


def carry_out(order: DeliveryOrder) -> DeliveryOutcome:
    """Sends a notification to the order's URL, pings that URL or only validates it, as the order's ``action``
    says, and returns the outcome. It uses a plain HTTP request for an HTTP or HTTPS URL, and the Apprise library
    for any other URL.
    """
    if order.url.lower().startswith(("http://", "https://")):
        return call_url(order)
    # Imported here, as plain URLs do without the 30 MB of Apprise.
    from pyswarm.manager.monitoring.notify.apprise_services import notify_service

    return notify_service(order)


def _interrupt(*_signal: object) -> NoReturn:
    raise OutOfTime("timed out")


if __name__ == "__main__":
    signal.signal(signal.SIGALRM, _interrupt)
    signal.alarm(CHILD_TIMEOUT_S)
    serve(DeliveryOrder, carry_out)
