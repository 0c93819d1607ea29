"""Checks stack files for keys that swarm services do not support, and either refuses them or warns that they are
ignored. Pure.
"""

from collections.abc import Callable, Iterator
from typing import Any

from pyswarm.cli.composefile.syntax.matching import matching
from pyswarm.cli.composefile.syntax.shapes import plain
from pyswarm.cli.composefile.syntax.value import ComposeError, Value

#: Keys of a service, or of one of its networks, that have no effect in a swarm.
_IGNORED = (
    "build", "cgroup_parent", "cgroupns_mode", "domainname", "external_links", "ipv4_address", "ipv6_address",
    "links", "mac_address", "userns_mode",
)  # fmt: skip
_IGNORED_WITHIN: tuple[tuple[str, Callable[[str], bool]], ...] = (
    ("services.*.networks.*", lambda key: key in _IGNORED),
    ("services.*.volumes.*.bind", lambda key: key not in ("propagation", "create_host_path")),
    ("services.*.volumes.*.tmpfs", lambda key: key != "size"),
)
_DEPRECATED = {
    "container_name": "Setting the container name is not supported.",
    "expose": "Exposing ports is unnecessary - services on the same network can access each other's containers on "
    "any port.",
}
#: The ``driver_opts`` that have an effect on an overlay network.
NETWORK_OPTIONS = ("com.docker.network.driver.mtu", "encrypted", "transport", "isolate", "shared")
Accepts = Callable[[Any], bool]


def _never(_value: Any) -> bool:
    return False


def _equal(*allowed: Any) -> Accepts:
    return lambda value: value in allowed


#: What this version's services cannot do. ``*`` stands for any name or list item. Empty values, and those that the
#: function accepts, are allowed.
_NOT_YET: tuple[tuple[str, Accepts], ...] = (
    ("services.*.credential_spec", _never),
    ("services.*.isolation", _equal("default")),
    ("networks.*.driver", _equal("overlay")),
    ("networks.*.ipam.driver", _equal("default")),
    ("secrets.*.driver", _never),
    ("secrets.*.template_driver", _equal("golang")),
    ("configs.*.template_driver", _equal("golang")),
    ("secrets.*.driver_opts", _never),
)  # fmt: skip


def check_supported(file: Value) -> None:
    """Raises ComposeError if a stack file has one of the settings in ``_NOT_YET``, which this version of pyswarm
    does not support, such as a network driver other than ``overlay``.
    """
    for pattern, accepts in _NOT_YET:
        for path, value in matching(file, pattern):
            given = plain(value)
            if given not in (None, False, 0, "", [], {}) and not accepts(given):
                raise ComposeError(value, path, _refusal(path, given))


def _refusal(path: str, given: Any) -> str:
    """Returns the message that refuses the value at ``path``. For ``driver_opts``, it names the first option."""
    shown = f" {given}" if isinstance(given, str | int | float) else ""
    if path.endswith(".driver_opts"):
        shown = " " + next(iter(given))
    return f"{path.rpartition('.')[2]}{shown} is not supported by this version of pyswarm"


def warnings(files: list[Value]) -> list[str]:
    """Returns the warnings about keys in the stack files that are ignored or deprecated. They include Docker's own
    warnings, and some for keys that Docker ignores silently.
    """
    used: set[str] = set()
    for file in files:
        for _, service in matching(file, "services.*"):
            used.update(key for key, _ in service.items())
    found = [text for file in files for text in _restart_warnings(file)]
    if ignored := sorted(used.intersection(_IGNORED).union(*map(_ignored_nested_keys, files))):
        found.append(f"Ignoring unsupported options: {', '.join(ignored)}\n")
    if deprecated := sorted(used.intersection(_DEPRECATED)):
        described = "\n\n".join(f"{key}: {_DEPRECATED[key]}" for key in deprecated)
        found.append(f"Ignoring deprecated options:\n\n{described}\n")
    return found


def _ignored_nested_keys(file: Value) -> Iterator[str]:
    """Yields the keys within services' networks and volumes that have a value but no effect in a swarm."""
    for pattern, is_ignored in _IGNORED_WITHIN:
        for _, mapping in matching(file, pattern):
            yield from (key for key, item in mapping.items() if item.data not in (None, "") and is_ignored(key))


def _restart_warnings(file: Value) -> Iterator[str]:
    """Yields a warning for each service whose ``restart`` is ignored: any value beside a
    ``deploy.restart_policy``, and otherwise only "no".
    """
    for path, service in matching(file, "services.*"):
        if (restart := service.get("restart")) is None:
            continue
        where = f"{restart.file}:{restart.line}: {path}.restart"
        if service.get("deploy", "restart_policy") is not None:
            yield f"{where}: ignored in favor of deploy.restart_policy\n"
        elif restart.data == "no":
            advice = "set deploy.restart_policy.condition to none, or use 'pyswarm compose'"
            yield f'{where}: "no" is ignored, and tasks that end are restarted; {advice}\n'
