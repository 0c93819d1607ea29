"""Structured logs: readable on a terminal, JSON lines everywhere else."""

import logging
import sys
import traceback
from collections.abc import MutableMapping
from contextlib import suppress
from typing import Any, TextIO, cast

import structlog


class _LossyStream:
    """Wraps a log's stream and drops the lines that cannot be written, so that a full disk does not fail the code
    that logs.
    """

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> None:
        with suppress(OSError):
            self._stream.write(text)

    def flush(self) -> None:
        with suppress(OSError):
            self._stream.flush()


def traceback_text(error: BaseException) -> str:
    """Returns the traceback of ``error``, or only the error if the process lacks the descriptors to format it."""
    try:
        return "".join(traceback.format_exception(error))
    except OSError:  # Python imports further modules for its first traceback.
        return f"{type(error).__name__}: {error}\n"


def configure_logging(component: str, level: str = "info") -> None:
    """Sets up the logs of this process. Every line of pyswarm's own loggers names ``component``."""

    # A context variable would not do: it reaches neither other threads, nor the callbacks that start there.
    def name_component(_logger: Any, _method: str, event: MutableMapping[str, Any]) -> MutableMapping[str, Any]:
        event["component"] = component
        return event

    # Plain tracebacks: the pretty ones show the values of local variables, which may be secrets.
    console = structlog.dev.ConsoleRenderer(exception_formatter=structlog.dev.plain_traceback)
    renderer: Any = console if sys.stderr.isatty() else structlog.processors.JSONRenderer()
    structlog.configure(
        processors=[
            name_component,
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso", utc=True),
            structlog.processors.ExceptionRenderer(lambda exc_info: traceback_text(exc_info[1]).rstrip("\n")),
            renderer,
        ],
        wrapper_class=structlog.make_filtering_bound_logger(getattr(logging, level.upper())),
        logger_factory=structlog.PrintLoggerFactory(cast(TextIO, _LossyStream(sys.stderr))),
        cache_logger_on_first_use=True,
    )
    # Libraries log through the standard module; only errors are let through.
    logging.basicConfig(level=logging.ERROR, stream=sys.stderr)


def get_logger(name: str) -> structlog.typing.FilteringBoundLogger:
    """Returns a logger whose lines carry ``source=name``."""
    return cast(structlog.typing.FilteringBoundLogger, structlog.get_logger(source=name))
