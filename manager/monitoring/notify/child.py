"""The child process that delivers a message with Apprise, or calls a plain URL."""

import base64
import http.client
import io
import logging
import re
import urllib.request
from typing import Literal
from urllib.parse import unquote, urlsplit

import msgspec

from pyswarm.common.runtime.python_child import serve
from pyswarm.common.version import VERSION

_HTTP_TIMEOUT_S = 10.0
#: Errors and logs quote hosts, paths and tokens, so only these parts of them are passed on.
_REASONS = (
    (r"(?:HTTP Error |error=)(\d{3})\b", r"the server answered with HTTP status \1"),
    (r"\(([45]\d\d), b['\"]", r"the mail server answered with code \1"),
    ("certificate verify failed", "the server's certificate is not trusted"),
    (r"STARTTLS extension not supported|\[SSL[:\]]", "TLS does not work with the server"),
    ("Name or service not known|in name resolution|No address associated", "the server's name does not resolve"),
    ("Connection refused", "the server refused the connection"),
    ("No route to host|Network is unreachable", "the server cannot be reached"),
    ("timed out", "the server did not answer in time"),
)
_INVALID = "Apprise does not accept the URL: see https://github.com/caronc/apprise#supported-notifications"


class Order(msgspec.Struct, frozen=True):
    """``check`` sends nothing, ``ping`` is a GET request, and ``send`` delivers the JSON of a ``Message``."""

    action: Literal["check", "ping", "send"]
    url: str
    message: bytes = b""


def carry_out(order: Order) -> str:
    """Returns why the order has failed, without any part of its URL; empty if it has not."""
    return _call(order) if order.url.lower().startswith(("http://", "https://")) else _notify(order)


def _call(order: Order) -> str:
    try:
        url = urlsplit(order.url)
        is_valid = bool(url.hostname) and url.port != 0 and order.url.isascii() and " " not in order.url
    except ValueError:
        is_valid = False
    if not is_valid:
        return "the URL needs a host and a valid port, and other characters than ASCII or spaces must be encoded"
    if order.action == "check":
        return ""
    address = url._replace(netloc=url.netloc.rpartition("@")[2]).geturl()
    request = urllib.request.Request(address, order.message or None)  # noqa: S310 - the scheme is HTTP's
    request.add_header("User-Agent", f"pyswarm/{VERSION}")
    if order.message:
        request.add_header("Content-Type", "application/json")
    if url.username is not None:
        login = base64.b64encode(unquote(f"{url.username}:{url.password or ''}").encode()).decode()
        request.add_header("Authorization", f"Basic {login}")
    try:
        urllib.request.build_opener(_NoRedirects).open(request, timeout=_HTTP_TIMEOUT_S).close()
    except (OSError, ValueError, http.client.HTTPException) as exc:
        return _reason(str(exc))
    return ""


class _NoRedirects(urllib.request.HTTPRedirectHandler):
    """A redirected POST loses its body, and would count as delivered."""

    def redirect_request(self, *_args: object, **_kwargs: object) -> None:
        return None


def _notify(order: Order) -> str:
    # Imported here, as plain URLs do without its 30 MB.
    import apprise

    logged, logger = io.StringIO(), logging.getLogger("apprise")
    logger.addHandler(logging.StreamHandler(logged))
    logger.setLevel(logging.DEBUG)
    asset = apprise.AppriseAsset(app_id="pyswarm", app_desc="pyswarm", async_mode=False)
    try:
        service = apprise.Apprise.instantiate(order.url, asset)
    except Exception:  # noqa: BLE001 - each service parses its own URLs, and some raise anything for a bad URL
        service = None
    if service is None:
        return _INVALID
    if order.action == "check":
        return ""
    if "overflow=" not in order.url:
        # A service would refuse a text that is too long for it, at every retry.
        service.overflow_mode = apprise.OverflowMode.SPLIT
    message = msgspec.json.decode(order.message)
    kind = message["Level"].replace("error", "failure")
    sender = apprise.Apprise(service, asset)
    result = sender.notify(message["Text"], message["Title"], kind, body_format=apprise.NotifyFormat.TEXT)
    return "" if result else _reason(logged.getvalue())


def _reason(text: str) -> str:
    for pattern, reason in _REASONS:
        if found := re.search(pattern, text):
            return found.expand(reason)
    return "the server did not accept the request"


if __name__ == "__main__":
    serve(Order, carry_out)
