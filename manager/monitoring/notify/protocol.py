"""What a manager asks of the child process that delivers messages, and what that process answers."""

import re
from enum import StrEnum
from typing import Literal

import msgspec

#: The child process stops by itself after this time, so that it can still say which recipients have the message.
CHILD_TIMEOUT_S = 20
#: The codes with which a server objects to a message's size or content. Other errors usually concern the server,
#: the credentials or a quota, so the same message may succeed later.
_CONTENT_STATUSES, _CONTENT_MAIL_CODE = ("400", "413", "414", "422"), "552"
_HTTP_STATUS = r"(?:HTTP Error |error=)(\d{3})\b"
_MAIL_CODE = r"\(([45]\d\d), b['\"]"
# Mail servers also use these codes for a wrong recipient, so only the words or the class 5.6 of RFC 3463 tell.
_FILTERED = r"(?i)\(55[04], b['\"](?:5\.6\.\d|.*\b(?:spam|content|unsolicited)\.?[ ,;'\"])"
#: Patterns in an error or a log, each with the reason that is reported for it. The original text is never passed
#: on, because it may quote hosts, paths and tokens.
_REASONS = (
    (_HTTP_STATUS, r"the server answered with HTTP status \1"),
    (_FILTERED, "the mail server has refused the message for its content"),
    (_MAIL_CODE, r"the mail server answered with code \1"),
    ("certificate verify failed", "the server's certificate is not trusted"),
    (r"STARTTLS extension not supported|\[SSL[:\]]", "TLS does not work with the server"),
    ("Name or service not known|in name resolution|No address associated", "the server's name does not resolve"),
    ("Connection refused", "the server refused the connection"),
    ("No route to host|Network is unreachable", "the server cannot be reached"),
    ("timed out", "the server did not answer in time"),
)


class DeliveryOrder(msgspec.Struct, frozen=True):
    """One request to the child process that delivers notifications.

    The action ``check`` only validates the URL, ``ping`` makes a GET request to it, and ``send`` delivers
    ``message``, which is the JSON of a ``Message``.
    """

    action: Literal["check", "ping", "send"]
    url: str
    message: bytes = b""


class Result(StrEnum):
    """The ways in which an attempt to deliver a notification, or to ping or validate a URL, can end."""

    DONE = "done"
    #: Nothing in the message is for this service, so the service was not asked.
    SKIPPED = "skipped"
    #: No recipient is known to have got the message, and another attempt may succeed.
    FAILED = "failed"
    #: Another attempt would be refused again, or would repeat the message for recipients who have it.
    GIVEN_UP = "given up"
    #: The validation has found that the URL may work today, but that its messages would not keep arriving.
    FLAWED = "flawed"


class DeliveryOutcome(msgspec.Struct, frozen=True):
    """The result of an attempt to deliver a notification, or to ping or validate a URL. ``error`` says why the
    attempt has failed or was given up, and quotes no host, path or token of the URL.
    """

    result: Result = Result.DONE
    error: str = ""


class OutOfTime(BaseException):
    """Raised in the child process that delivers a notification, once it has run for ``CHILD_TIMEOUT_S``. It is not
    an ``Exception``, because the Apprise library would catch that.
    """


def failure_in(text: str) -> DeliveryOutcome:
    """Returns the outcome of a failed delivery of a notification, from the text of an error or of a library's log.
    Its reason quotes no host or token.

    The result is ``GIVEN_UP`` if the server has refused the message's size or content, and ``FAILED`` otherwise.
    """
    for pattern, reason in _REASONS:
        if found := re.search(pattern, text):
            is_about_content = (
                pattern is _FILTERED
                or (pattern is _HTTP_STATUS and found[1] in _CONTENT_STATUSES)
                or (pattern is _MAIL_CODE and found[1] == _CONTENT_MAIL_CODE)
            )
            return DeliveryOutcome(Result.GIVEN_UP if is_about_content else Result.FAILED, found.expand(reason))
    return DeliveryOutcome(Result.FAILED, "the server did not accept the request")
