"""Defines `OverlayError`, which all parts of the overlay raise."""

from typing import ClassVar

from pyswarm.common.errors import PyswarmError


class OverlayError(PyswarmError):
    """Raised when the kernel refuses a change, or something that the data plane needs is missing. A later retry
    may work.
    """

    http_status: ClassVar[int] = 500
    code: ClassVar[str] = "overlay"
    retryable: ClassVar[bool] = True
