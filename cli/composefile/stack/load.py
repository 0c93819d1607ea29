"""Reads, checks and merges stack files into one dict of plain data, as ``docker stack deploy`` does."""

import os
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import NamedTuple

from pyswarm.cli.composefile.stack import differences, schema
from pyswarm.cli.composefile.stack.foreign import check_foreign
from pyswarm.cli.composefile.syntax import document
from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.interpolation import StackInterpolation, with_dollars_escaped
from pyswarm.cli.composefile.syntax.merge import Config, merged
from pyswarm.cli.composefile.syntax.shapes import FormatVersion
from pyswarm.cli.composefile.syntax.value import ComposeError, Value, member, position_of
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.input_files import MIB, read_input
from pyswarm.cli.shared.key_values import read_environment_file, variables_in
from pyswarm.common.text import is_number

MAX_FILE_BYTES = 4 * MIB


class LoadedConfig(NamedTuple):
    """The result of loading stack files. ``config`` is all files merged, as plain data. ``files`` has the parsed
    values of each file, with their lines.
    """

    config: Config
    files: list[Value]
    warnings: list[str]


def load(names: tuple[str, ...], environment: Mapping[str, str], *, interpolate: bool = True) -> LoadedConfig:
    """Reads and merges stack files. Each of the ``names`` may list several paths with commas. Relative paths in
    the files start at the first file's folder. Raises CliError.
    """
    paths = [part for name in names for part in name.split(",") if part]
    if not paths:
        raise UsageError("specify a Compose file (with --compose-file)")
    folder = Path.cwd() if paths == ["-"] else Path(paths[0]).absolute().parent
    loader = _Loader(folder, environment, interpolate)
    try:
        loaded = loader.load(paths)
    except ComposeError as exc:
        if hint := loader.unread_dotenv():
            raise CliError(f"{exc} ({hint})") from exc
        raise
    if hint := loader.unread_dotenv():
        loaded.warnings.append(hint)
    return loaded


class _Loader:
    """Reads the files of one stack."""

    def __init__(self, folder: Path, environment: Mapping[str, str], interpolate: bool) -> None:
        self._folder = folder
        self._environment = environment
        self._interpolate = interpolate
        self._budget = SizeBudget()
        self._interpolation = StackInterpolation(environment, self._budget)
        self._env_files = differences.EnvFileComparison(environment)
        self._without_value: set[str] = set()
        self._warnings: list[str] = []

    def load(self, paths: list[str]) -> LoadedConfig:
        """Reads, checks and merges the stack files at these paths. Raises CliError."""
        files: list[Value] = []
        configs: list[Config] = []
        for path in paths:
            file, *others = document.documents(_content(path), "stdin" if path == "-" else path, self._budget)
            if others:
                text = "stack commands ignore all documents of a file but the first; Compose would merge them"
                self._warnings.append(f"{file.file}:{others[0].line}: {text}")
            version = _version(file)
            if configs and (first := configs[0]["version"]) != str(version):
                raise CliError(f"version mismatched between two composefiles : {first} and {version}")
            check_foreign(file)
            if self._interpolate:
                file = self._interpolation.apply(file)
            files.append(file)
            configs.append(self._config(file, version))
        self._warnings += [
            f'The "{name}" variable is not set. Defaulting to a blank string.'
            for name in sorted(self._interpolation.missing)
        ]
        config = merged(configs)
        self._budget.spend_on_references(config, files)
        return LoadedConfig(config, files, self._warnings)

    def unread_dotenv(self) -> str | None:
        """Returns a warning if the files that were read so far use variables that only ``.env`` sets, which stack
        commands do not read. Otherwise returns None.
        """
        unset = self._interpolation.unset | self._without_value
        return differences.unread_dotenv(self._folder, unset, self._environment)

    def _config(self, file: Value, version: FormatVersion) -> Config:
        """Checks one file against the schema and returns its configuration, with its services' variables and its
        paths resolved.
        """
        self._budget.spend_on_short_forms(file)
        config = schema.FILE.read(file, "", version)
        config = {**config, "version": str(version), "services": config.get("services", {})}
        _Objects(file, version, self._folder, self._warnings).complete(config)
        for name, service in config["services"].items():
            spend = partial(self._budget.spend, position_of([file], "services", name), member("services", name))
            self._resolve_environment(service, spend)
            _resolve_paths(service, self._folder, self._environment)
        if self._interpolate:
            self._warnings += differences.in_file(file, self._environment)
        return config

    def _resolve_environment(self, service: Config, spend: Callable[..., None]) -> None:
        """Completes the service's variables from its environment files and from this process, in place."""
        variables: dict[str, str | None] = {}
        for name in service.get("env_file", []):
            variables |= self._as_written(self._env_file(str(self._folder / name), spend))
        variables.update(service.get("environment", {}))
        # A variable without a value, or with an empty value, takes the value that this process has.
        empty = [key for key, value in variables.items() if not value]
        inherited = {key: self._environment[key] for key in empty if key in self._environment}
        spend(chars=sum(map(len, inherited.values())))
        variables |= self._as_written(inherited)
        self._without_value.update(key for key in empty if variables[key] is None)
        if variables:
            service["environment"] = dict(sorted(variables.items()))

    def _env_file(self, path: str, spend: Callable[..., None]) -> dict[str, str]:
        """Returns the variables of an env file, read as ``docker run --env-file`` does. Calls ``spend`` to count
        them against the limit on the stack's size.
        """
        content = read_environment_file(path)
        spend(chars=len(content))
        variables: dict[str, str] = {}
        for line in variables_in(content, path, self._environment):
            key, _, value = line.partition("=")
            # The value is counted too, because a name alone stands for a value of any length.
            spend(values=1, chars=len(value) if value == self._environment.get(key) else 0)
            variables[key] = value
        self._warnings += self._env_files.warnings(path, variables)
        return variables

    def _as_written(self, variables: dict[str, str]) -> dict[str, str]:
        """Returns literal variables in the same form as the file's own values: with ``$`` escaped as ``$$`` if
        interpolation is off, and otherwise unchanged.
        """
        return variables if self._interpolate else with_dollars_escaped(variables)


def _content(path: str) -> bytes:
    try:
        return read_input(path, MAX_FILE_BYTES)
    except OSError as exc:
        raise CliError(f"cannot read the stack file {path}: {exc.strerror}") from exc


def _version(file: Value) -> FormatVersion:
    """Returns the format version that a stack file names, or the newest version if it names none or only "3".
    Raises ComposeError for an unsupported version.
    """
    given = file.get("version")
    if given is None:
        return schema.NEWEST
    if not isinstance(given.data, str):
        raise ComposeError(given, "version", f'must be a string: write version: "{given.data}"')
    if given.data in ("", "3"):
        return schema.NEWEST
    major, _, minor = given.data.partition(".")
    if major == "3" and is_number(minor) and len(minor) < 3 and int(minor) <= schema.NEWEST.minor:
        return FormatVersion(3, int(minor))
    raise ComposeError(
        given, "version", f"unsupported Compose file version: {given.data}; 3.0 to {schema.NEWEST} are"
    )


class _Objects:
    """Completes the top-level networks, volumes, secrets and configs of one stack file, with the names of external
    objects and with absolute paths of files.
    """

    #: The minor version from which on an external object's name is a key beside ``external``.
    _NAME_SINCE = {"networks": 5, "volumes": 4, "secrets": 5, "configs": 5}

    def __init__(self, file: Value, version: FormatVersion, folder: Path, warnings: list[str]) -> None:
        self._file = file
        self._version = version
        self._folder = folder
        self._warnings = warnings

    def complete(self, config: Config) -> None:
        """Gives the external objects in ``config`` their names, and makes the paths of secrets and configs
        absolute, in place. Raises ComposeError.
        """
        for kind, since in self._NAME_SINCE.items():
            for name, obj in config.get(kind, {}).items():
                self._external(kind, name, obj, since)
                if kind in ("secrets", "configs") and "external" not in obj and "driver" not in obj:
                    if "file" not in obj:
                        raise self._error(kind, name, "must have file or external")
                    obj["file"] = os.path.normpath(self._folder / obj["file"])

    def _external(self, kind: str, name: str, obj: Config, name_since: int) -> None:
        """Rewrites an external object in place to have ``external: true`` and a ``name``, and removes the key
        ``external`` from any other object. Raises ComposeError for keys that conflict.
        """
        external = obj.pop("external", {})
        if not external.get("external"):
            return
        what = kind.removesuffix("s")
        if kind == "volumes":
            for key in ("driver", "driver_opts", "labels"):
                if key in obj:
                    raise self._error(
                        kind, name, f'conflicting parameters "external" and "{key}" specified for volume "{name}"'
                    )
        if "name" in external:
            if "name" in obj:
                raise self._error(
                    kind, name, f"{what}.external.name and {what}.name conflict; only use {what}.name"
                )
            if self._version.minor >= name_since:
                self._warnings.append(f"{what} {name}: {what}.external.name is deprecated in favor of {what}.name")
        obj["name"] = external.get("name") or obj.get("name") or name
        obj["external"] = True

    def _error(self, kind: str, name: str, message: str) -> ComposeError:
        return ComposeError(self._file.get(kind, name) or self._file, f"{kind}.{name}", message)


def _resolve_paths(service: Config, folder: Path, environment: Mapping[str, str]) -> None:
    """Makes the sources of the service's bind mounts absolute, in place."""
    for volume in service.get("volumes", []):
        if volume.get("type") == "bind" and "source" in volume:
            source = volume["source"]
            if source.startswith("~"):
                source = environment.get("HOME", "~") + source[1:]
            if not source.startswith("/"):
                source = os.path.normpath(folder / source)
            volume["source"] = source
