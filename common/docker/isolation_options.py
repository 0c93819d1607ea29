"""The network options ``isolate`` and ``shared``. Pure."""

from collections.abc import Iterable, Mapping
from typing import Final

from pyswarm.common.docker.object_names import is_container_name
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.network.isolation import IsolationMode
from pyswarm.common.text import excerpt

ISOLATE_OPTION: Final = "isolate"
SHARED_OPTION: Final = "shared"
ISOLATION_OPTIONS: Final = (ISOLATE_OPTION, SHARED_OPTION)
MAX_SHARED: Final = 100
#: The empty value is that of ``--opt isolate``.
_MODES: Final = {
    **{mode.value: mode for mode in IsolationMode},
    "": IsolationMode.ON,
    "true": IsolationMode.ON,
    "false": IsolationMode.OFF,
}


def parse_mode(text: str) -> IsolationMode:
    """Returns the mode that a value of the option ``isolate`` names. Raises InvalidArgument."""
    if text.lower() not in _MODES:
        raise InvalidArgument(f'invalid network option isolate "{excerpt(text)}": it must be off, report or on')
    return _MODES[text.lower()]


def parse_shared(texts: Iterable[str]) -> tuple[str, ...]:
    """Returns the sorted names in comma-separated lists of shared services. Raises InvalidArgument."""
    names = sorted({name.strip() for text in texts for name in text.split(",")} - {""})
    for name in names:
        if not is_container_name(name):
            raise InvalidArgument(
                f'invalid shared service "{excerpt(name)}": give the full name of a service, such as edge_traefik'
            )
    if len(names) > MAX_SHARED:
        raise InvalidArgument(f"a network can have at most {MAX_SHARED} shared services, not {len(names)}")
    return tuple(names)


def asked_mode(options: Mapping[str, str]) -> IsolationMode | None:
    """Returns the mode in a network's options, or None if they name none. Raises InvalidArgument."""
    return parse_mode(options[ISOLATE_OPTION]) if ISOLATE_OPTION in options else None


def asked_shared(options: Mapping[str, str]) -> tuple[str, ...] | None:
    """Returns the shared services in a network's options, or None without that option. Raises InvalidArgument."""
    return parse_shared([options[SHARED_OPTION]]) if SHARED_OPTION in options else None
