"""Loads a Compose project as Docker Compose does."""

from collections.abc import Mapping

from pyswarm.cli.composefile.project import discovery, schema, selection
from pyswarm.cli.composefile.project.consistency import check_consistency
from pyswarm.cli.composefile.project.defaults import add_defaults
from pyswarm.cli.composefile.project.model import Project, ProjectOptions
from pyswarm.cli.composefile.project.name import given_name, normalized_name
from pyswarm.cli.composefile.project.sources import FileScope, SourceReader
from pyswarm.cli.composefile.project.variables import resolve_variables
from pyswarm.cli.composefile.stack.schema import NEWEST
from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.interpolation import ComposeInterpolation
from pyswarm.cli.composefile.syntax.value import ComposeError
from pyswarm.cli.shared.errors import CliError


def load_project(options: ProjectOptions, environment: Mapping[str, str]) -> Project:
    """Finds, reads, merges and checks a project's Compose files, and returns the project with the selected
    services. Raises CliError, mostly with file, line and key.
    """
    budget = SizeBudget()
    location = discovery.locate(options, environment, budget)
    sources = SourceReader(budget)
    name = _name(options, location, sources, budget)
    variables = {**location.environment, "COMPOSE_PROJECT_NAME": name}
    source = sources.read(location.files, FileScope(location.directory, variables))
    model = schema.FILE.read(source, "", NEWEST)
    model.pop("version", None)
    if source.data.keys() <= {"version"}:
        raise ComposeError(source, "", "empty compose file")
    model = {**model, "name": name, "services": model.get("services", {})}
    warnings = location.warnings + sources.warnings
    project = Project(
        name,
        location.directory,
        model,
        source,
        variables,
        warnings,
        {},
        sources.written_binds,
        sources.environments,
    )
    add_defaults(project)
    profiles = options.profiles or discovery.listed(variables.get("COMPOSE_PROFILES", ""))
    project = selection.with_profiles(project, profiles, options.services)
    check_consistency(project)
    project = selection.with_services(project, options.services)
    missing = location.missing | sources.missing
    for service in project.model["services"]:
        missing |= resolve_variables(project, service, budget)
    # This comes after the label files are read, because a label may name a secret.
    project = selection.without_unused_objects(project)
    budget.spend_on_references(project.model, [source])
    warnings += [
        f'The "{variable}" variable is not set. Defaulting to a blank string.' for variable in sorted(missing)
    ]
    return project._replace(warnings=list(dict.fromkeys(warnings)))


def find_name(options: ProjectOptions, environment: Mapping[str, str]) -> str:
    """Returns only the project's name, without checking the rest of its files, so that a wrong key there does not
    hide the name. Raises CliError.
    """
    budget = SizeBudget()
    return _name(options, discovery.locate(options, environment, budget), SourceReader(budget), budget)


def _name(
    options: ProjectOptions, location: discovery.ProjectLocation, sources: SourceReader, budget: SizeBudget
) -> str:
    """Returns the project's name: from ``-p`` or ``COMPOSE_PROJECT_NAME``, or else the last ``name`` in the files,
    or else the directory's name. Raises CliError if that gives no valid name.
    """
    if given := given_name(options.name, location.environment):
        return given
    names = [document.get("name") for path in location.files for document in sources.parsed(path)]
    written = [name for name in names if name is not None and isinstance(name.data, str) and name.data]
    text = location.directory.name
    if written:
        text = ComposeInterpolation(location.environment, budget).apply(written[-1], "name").data
    if name := normalized_name(text):
        return name
    raise CliError(
        f'"{text}" gives no project name, which needs a letter a-z or a digit; set one with -p or name:'
    )
