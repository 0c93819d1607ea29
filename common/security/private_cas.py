"""Makes TLS accept the same private CAs on every Python.

From 3.13 on, Python and urllib3 turn on OpenSSL's strict mode, which demands all extensions that RFC 5280 asks of
a certificate. A CA from a plain ``openssl req -x509`` has no key usage, and the certificates of release 0.1 do not
name their issuer's key. So pyswarm turns that mode off. The chain, the expiry and the host name are still checked.
"""

import ssl
from collections.abc import Callable
from functools import wraps
from inspect import unwrap
from typing import Any


def accept_private_cas() -> None:
    """Turns the strict mode off for all later TLS connections of this process. Call it before a client connects.

    It changes the methods with which a context begins a connection, because libraries such as ``requests`` and
    Apprise make contexts of their own, which their callers cannot reach.
    """
    for name in ("wrap_socket", "wrap_bio"):
        setattr(ssl.SSLContext, name, _without_strict_mode(unwrap(getattr(ssl.SSLContext, name))))


def _without_strict_mode(connect: Callable[..., object]) -> Callable[..., object]:
    @wraps(connect)
    def connect_leniently(context: ssl.SSLContext, *arguments: Any, **options: Any) -> object:
        if context.verify_flags & ssl.VERIFY_X509_STRICT:
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return connect(context, *arguments, **options)

    return connect_leniently
