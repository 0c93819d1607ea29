"""Reads a project's Compose files, with all that they include and extend, and merges them into one YAML tree in
Compose's long syntax.
"""

import os
import re
from collections.abc import Mapping, Sequence
from functools import reduce
from pathlib import Path
from typing import Any, NamedTuple

from pyswarm.cli.composefile.project import schema
from pyswarm.cli.composefile.project.discovery import STDIN, dotenv_in, shown, with_env_files
from pyswarm.cli.composefile.project.long_forms import in_long_form, located
from pyswarm.cli.composefile.project.merge import merged, settled, without_repeats
from pyswarm.cli.composefile.project.paths import absolute, with_absolute_paths
from pyswarm.cli.composefile.project.patterns import RESET, Patterns, Rewrite, rewritten
from pyswarm.cli.composefile.project.selection import REFERABLE
from pyswarm.cli.composefile.stack.load import MAX_FILE_BYTES
from pyswarm.cli.composefile.stack.schema import NEWEST
from pyswarm.cli.composefile.syntax.advice import INSTEAD_OF_JOBS
from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.document import documents
from pyswarm.cli.composefile.syntax.interpolation import ComposeInterpolation
from pyswarm.cli.composefile.syntax.value import ComposeError, Value, member
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import read_input

#: The most YAML documents that a project may have. A file counts each time that it is included.
MAX_DOCUMENTS = 1000
#: The longest chain of includes within includes, and of services that extend one another.
MAX_CHAIN = 50
_REMOTE = re.compile(r"[a-z]+://|git@")


class FileScope(NamedTuple):
    """The context in which a Compose file is read: the directory at which its relative paths start, and its
    variables. ``including`` has the files whose ``include`` has led to this file.
    """

    directory: Path
    environment: Mapping[str, str]
    including: tuple[str, ...] = ()


class _Services(NamedTuple):
    """The services of one file, while their ``extends`` are being resolved.

    Each entry of ``by_name`` is replaced once it is resolved. ``bases`` caches the services of the other files
    that ``extends`` has named, by path.
    """

    file: str
    scope: FileScope
    by_name: dict[str, Value]
    bases: dict[str, "_Services"]


class SourceReader:
    """Reads a project's Compose files, resolves ``include`` and ``extends``, and merges the files into one value.

    On the way it collects ``warnings``, the undefined variables (``missing``), the variables for each file
    (``environments``), and how the sources of bind mounts were written (``written_binds``).
    """

    def __init__(self, budget: SizeBudget) -> None:
        self._budget = budget
        self._parsed: dict[str, list[Value]] = {}
        self._documents = 0
        self.warnings: list[str] = []
        self.missing: set[str] = set()
        self.environments: dict[str, Mapping[str, str]] = {}
        self.written_binds: dict[str, str] = {}

    def parsed(self, path: str, named_at: tuple[Value, str] | None = None) -> list[Value]:
        """Returns the YAML documents of a file as they are written, and reads each file only once. ``named_at`` is
        the position and key that refer to the file, for errors. Raises CliError.
        """
        if path not in self._parsed:
            try:
                content = read_input(path, MAX_FILE_BYTES)
            except OSError as exc:
                message = f"cannot read the Compose file {shown(path)}: {exc.strerror}"
                raise (ComposeError(*named_at, message) if named_at else CliError(message)) from exc
            self._parsed[path] = documents(content, "stdin" if path == STDIN else shown(path), self._budget)
        return self._parsed[path]

    def read(self, paths: Sequence[str], scope: FileScope, named_at: tuple[Value, str] | None = None) -> Value:
        """Returns the files merged in their order into one value in long form, with ``include`` and ``extends``
        resolved, and with absolute paths. Raises CliError.
        """
        layers = []
        for path in paths:
            for document in self._prepared(path, scope, named_at):
                document = self._with_includes(document, scope._replace(including=(*scope.including, path)))
                layers.append(self._with_bases(document, path, scope))
        result = rewritten(without_repeats(settled(reduce(merged, layers))), _DEFAULT_CONTEXT)
        return with_absolute_paths(result, scope.directory, scope.environment, self.written_binds)

    def _prepared(self, path: str, scope: FileScope, named_at: tuple[Value, str] | None) -> list[Value]:
        """Returns a Compose file's YAML documents with their variables replaced and in Compose's long syntax.
        Counts them against the limits on the project's size and number of files.
        """
        is_repeated = path in self._parsed and named_at is not None
        interpolation = ComposeInterpolation(scope.environment, self._budget)
        found = []
        for document in self.parsed(path, named_at):
            self._documents += 1
            if self._documents > MAX_DOCUMENTS:
                raise ComposeError(document, "", f"the project exceeds the limit of {MAX_DOCUMENTS} files")
            if is_repeated:
                self._budget.spend_on_copy(document, document, "")
            self.environments[document.file] = scope.environment
            document = interpolation.apply(document)
            if scope.including:
                document = _with_own_variables(document, scope.environment, self._budget)
            found.append(in_long_form(document, self._budget, self.warnings))
        self.missing |= interpolation.missing
        return found

    def _with_includes(self, document: Value, scope: FileScope) -> Value:
        """Returns the document without its key ``include``, merged on top of the services and objects of the
        projects that it includes.
        """
        include = document.get("include")
        if include is None:
            return document
        document = _without(document, "include")
        if include.data is None or include.tag == RESET:
            return document
        include, has_own_jobs = settled(include), document.get("jobs") is not None
        for index, entry in enumerate(schema.INCLUDE.read(include, "include", NEWEST)):
            included = self._included(entry, scope, (include.data[index], member("include", index)))
            objects = {key: value for key, value in included.items() if key in ("services", "jobs", *REFERABLE)}
            document = merged(included._replace(data=objects), document)
        is_included = len(scope.including) > 1
        return document if has_own_jobs or is_included else self._without_unneeded_jobs(document)

    def _without_unneeded_jobs(self, document: Value) -> Value:
        """Drops the jobs of included files with a warning, because earlier releases have deployed such projects.
        If a service depends on a job, the jobs stay, so that the schema refuses them.
        """
        jobs, services = document.get("jobs"), document.get("services")
        if jobs is None or services is None or not jobs.data:
            return document
        if any(service.get("depends_on", job) for _, service in services.items() for job, _ in jobs.items()):
            return document
        self.warnings.append(str(ComposeError(jobs, "jobs", f"ignored in a swarm: {INSTEAD_OF_JOBS}")))
        return _without(document, "jobs")

    def _included(self, entry: dict[str, Any], scope: FileScope, named_at: tuple[Value, str]) -> Value:
        """Reads the project that one entry of ``include`` names, with that project's own directory and env files.
        Raises ComposeError, for example for a cycle.
        """
        paths = [_local(path, scope, named_at) for path in entry.get("path", ())]
        if not paths:
            raise ComposeError(*named_at, "must have a path")
        if repeated := [path for path in paths if path in scope.including]:
            cycle = " -> ".join(map(shown, (*scope.including, repeated[0])))
            raise ComposeError(*named_at, f"include cycle detected: {cycle}")
        if len(scope.including) > MAX_CHAIN:
            raise ComposeError(*named_at, f"includes are nested too deeply: the limit is {MAX_CHAIN} levels")
        directory = Path(_local(entry.get("project_directory", os.path.dirname(paths[0])), scope, named_at))
        env_files = [_local(path, scope, named_at) for path in entry.get("env_file", ())] or dotenv_in(directory)
        environment, missing = with_env_files(scope.environment, env_files, self._budget)
        self.missing |= missing
        return self.read(paths, FileScope(directory, environment, scope.including), named_at)

    def _with_bases(self, document: Value, path: str, scope: FileScope) -> Value:
        """Returns the document with the ``extends`` of all its services resolved."""
        given = document.get("services")
        if given is None or not isinstance(given.data, dict):
            return document
        services = _Services(path, scope, dict(given.data), {})
        resolved = {name: self._extended(name, services, ()) for name in given.data}
        return document._replace(data={**document.data, "services": given._replace(data=resolved)})

    def _extended(self, name: str, services: _Services, chain: tuple[tuple[str, str], ...]) -> Value:
        """Returns the service ``name`` merged on top of the service that it extends, if any. ``chain`` has the
        files and names of the services that extend it, to detect cycles. Raises ComposeError.
        """
        service = services.by_name[name]
        extends = service.get("extends")
        if extends is None or extends.tag == RESET:
            return service
        key = member(member("services", name), "extends")
        link = (services.file, name)
        if link in chain:
            cycle = " -> ".join(step for _, step in (*chain, link))
            raise ComposeError(extends, key, f"circular reference: {cycle}")
        if len(chain) >= MAX_CHAIN:
            raise ComposeError(extends, key, f"this is nested too deeply: the limit is {MAX_CHAIN} services")
        wanted = schema.EXTENDS.read(extends, key, NEWEST)
        others = self._bases(wanted["file"], services, (extends, key)) if "file" in wanted else services
        if wanted["service"] not in others.by_name:
            raise ComposeError(extends, key, f'there is no service "{wanted["service"]}" in {shown(others.file)}')
        base = self._extended(wanted["service"], others, (*chain, link))
        self._budget.spend_on_copy(base, extends, key)
        services.by_name[name] = merged(settled(base), _without(service, "extends"), "services", name)
        return services.by_name[name]

    def _bases(self, file: str, services: _Services, named_at: tuple[Value, str]) -> _Services:
        """Returns the services of the ``file`` that an ``extends`` names. Their relative paths start at that
        file's own directory.
        """
        path = _local(file, services.scope, named_at)
        if path not in services.bases:
            scope = services.scope._replace(directory=Path(path).parent)
            document = reduce(merged, self._prepared(path, scope, named_at))
            document = with_absolute_paths(document, scope.directory, scope.environment, self.written_binds)
            found = document.get("services")
            services.bases[path] = _Services(path, scope, dict(found.items() if found else ()), services.bases)
        return services.bases[path]


def _local(path: str, scope: FileScope, named_at: tuple[Value, str]) -> str:
    """Returns the absolute form of a path in ``include`` or ``extends``. Raises ComposeError for a URL."""
    if _REMOTE.match(path):
        raise ComposeError(
            *named_at, "remote Compose files are not supported; download the file and name its path"
        )
    return os.path.normpath(absolute(path, scope.directory, scope.environment))


def _without(mapping: Value, key: str) -> Value:
    return mapping._replace(data={name: value for name, value in mapping.items() if name != key})


def _with_own_variables(document: Value, environment: Mapping[str, str], budget: SizeBudget) -> Value:
    """Returns the document with ``NAME=value`` for each item ``NAME`` in a service's ``environment`` list, if the
    argument ``environment`` has that variable.

    This is for included files. They cannot get these values later, because an included project has variables of
    its own.
    """

    def complete(variables: Value, path: str) -> Value:
        return rewritten(variables, Patterns({"*": item}), path) if isinstance(variables.data, list) else variables

    def item(value: Value, path: str) -> Value:
        if not isinstance(value.data, str) or value.data not in environment:
            return value
        budget.spend(value, path, chars=len(environment[value.data]))
        return value._replace(data=f"{value.data}={environment[value.data]}")

    return rewritten(document, Patterns({"services.*.environment": complete}))


def _with_context(build: Value, _path: str) -> Value:
    """Returns a ``build`` section with the context ``.``, unless it names a context."""
    if not isinstance(build.data, dict):
        return build
    return build._replace(data={"context": located(".", build), **build.data})


_DEFAULT_CONTEXT: Patterns[Rewrite] = Patterns({"services.*.build": _with_context})
