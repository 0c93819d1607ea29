"""Defines `OverlayError`, the usual error of the overlay's data plane."""

from typing import ClassVar

from pyswarm.common.errors import PyswarmError


class OverlayError(PyswarmError):
    """Raised when work on this host's data plane fails, for example because the kernel refuses a change or
    something that is needed is missing. A later retry may work.
    """

    http_status: ClassVar[int] = 500
    code: ClassVar[str] = "overlay"
    retryable: ClassVar[bool] = True
