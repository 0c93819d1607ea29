"""Gives the one-off job of ``compose run`` the present content of its secrets' and configs' files.

Updating a secret or config would also update the services that use it. So the job gets its own copy of each of its
secrets and configs that a deployment would create or give a new content.
"""

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.convert.contents import read_contents
from pyswarm.cli.composefile.convert.stack import FileObject, Stack
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.planning.contents import FileKey, compare_contents
from pyswarm.cli.deploy.stack.deployment import StackFile
from pyswarm.cli.specs.file_references import REFERENCE_KEYS, references_in
from pyswarm.common.docker.labels import ONE_OFF_LABEL
from pyswarm.common.docker.object_names import MAX_FILE_NAME_CHARS
from pyswarm.common.volumes.derived_names import derived_name


def with_copies(client: Client, project: Project, stack: Stack, name: str) -> Stack:
    """Returns the stack with a separate secret or config for the ``compose run`` job ``name`` in place of each one
    that the job uses, and that a deployment would create or give a new content. The original stays if other
    services use it. The job's spec is changed in place to use the new ones. Raises CliError.
    """
    files = [StackFile.of(*content) for content in read_contents(stack, [project.source])]
    versions = compare_contents(client, stack.name, files, ()).versions
    job = next(spec for spec in stack.services if spec["Name"] == name)
    used_by_others = {key for spec in stack.services if spec is not job for key, _ in references_in(spec)}
    copies: dict[FileKey, str] = {}
    for key, reference in references_in(job):
        if key in versions and versions[key] is None:
            copies[key] = derived_name(name, key[1], max_chars=MAX_FILE_NAME_CHARS)
            reference[REFERENCE_KEYS[key[0]].name] = copies[key]

    def objects(kind: str, given: list[FileObject]) -> list[FileObject]:
        found = []
        for file in given:
            key = kind, file.spec["Name"]
            if key not in copies or key in used_by_others:
                found.append(file)
            if key in copies:
                labels = {**file.spec["Labels"], ONE_OFF_LABEL: name}
                found.append(file._replace(spec={**file.spec, "Name": copies[key], "Labels": labels}))
        return found

    return stack._replace(secrets=objects("secret", stack.secrets), configs=objects("config", stack.configs))


def remove_copies(client: Client, name: str) -> None:
    """Removes the copies of secrets and configs that were made for the ``compose run`` job ``name``. Call it once
    the job is removed.
    """
    for kind in REFERENCE_KEYS:
        for copy in client.listed(f"{kind}s", {"label": [f"{ONE_OFF_LABEL}={name}"]}):
            client.delete(f"/{kind}s/{copy['ID']}")
