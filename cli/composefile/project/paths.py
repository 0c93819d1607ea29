"""Makes relative paths in a Compose file absolute, such as build contexts and the sources of bind mounts."""

import os
import re
from collections.abc import Mapping
from pathlib import Path

from pyswarm.cli.composefile.project.patterns import Patterns, Rewrite, rewritten
from pyswarm.cli.composefile.syntax.value import Value
from pyswarm.cli.composefile.syntax.volumes import WINDOWS_PATH

_REMOTE_CONTEXT = re.compile(r".*://|service:|github\.com/|git@")


def absolute(path: str, directory: Path, environment: Mapping[str, str]) -> str:
    """Returns the path as an absolute path. A relative path starts at ``directory``, and ``~`` stands for the
    user's home.
    """
    if path.startswith("~") and environment.get("HOME"):
        return os.path.normpath(f"{environment['HOME'].rstrip('/')}/{path[1:].lstrip('/')}")
    if path.startswith("/") or WINDOWS_PATH.match(path):
        return path
    return os.path.normpath(directory / path)


def with_absolute_paths(
    document: Value, directory: Path, environment: Mapping[str, str], written_binds: dict[str, str]
) -> Value:
    """Returns the document, which is in long form, with relative paths such as build contexts, env files and the
    sources of bind mounts made absolute from ``directory``. A build's ``dockerfile`` stays relative to its
    context.

    Each source of a bind mount that this changes is added to ``written_binds``, which maps the absolute path to
    the path as it was written.
    """

    def file(value: Value, _path: str) -> Value:
        if not isinstance(value.data, str):
            return value
        return value._replace(data=absolute(value.data, directory, environment))

    def context(value: Value, path: str) -> Value:
        is_local = isinstance(value.data, str) and value.data and not _REMOTE_CONTEXT.match(value.data)
        return file(value, path) if is_local else value

    def bind_source(value: Value, path: str) -> Value:
        found = file(value, path)
        if isinstance(found.data, str) and found.data != value.data:
            written_binds[found.data] = value.data
        return found

    def mount(value: Value, path: str) -> Value:
        return rewritten(value, source, path) if _has(value, "type", "bind") else value

    def volume(value: Value, path: str) -> Value:
        binds = _has(value, "driver", "local") and _has(value.get("driver_opts"), "o", "bind")
        return rewritten(value, device, path) if binds else value

    source: Patterns[Rewrite] = Patterns({"source": bind_source})
    device: Patterns[Rewrite] = Patterns({"driver_opts.device": file})
    rules: dict[str, Rewrite] = {
        "services.*.build.context": context,
        "services.*.build.additional_contexts.*": context,
        "services.*.build.ssh.*": file,
        "services.*.develop.watch.*.path": file,
        "services.*.env_file.*.path": file,
        "services.*.label_file.*": file,
        "services.*.volumes.*": mount,
        "configs.*.file": file,
        "secrets.*.file": file,
        "volumes.*": volume,
    }
    return rewritten(document, Patterns(rules))


def _has(value: Value | None, key: str, text: str) -> bool:
    """Returns whether ``value`` is a mapping in which ``key`` has this text."""
    found = value and value.get(key)
    return found is not None and found.data == text
