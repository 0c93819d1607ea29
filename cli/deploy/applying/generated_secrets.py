"""Creates the missing files of secrets that have ``x-pyswarm-generate``, so that a project needs no default
password.

A generated password is *unused* until a deployment has stored it in the swarm. An unused password must not replace
a password that is in use. So the file of an unused password has a fixed modification time. Unlike a second file,
that mark stays out of builds and repositories, and it is gone as soon as the user edits or replaces the file.
"""

import json
import os
import secrets
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import filters_of, listed
from pyswarm.cli.api.volume_names import volume_ref
from pyswarm.cli.composefile.cluster.secrets_configs import GENERATE_KEY, is_generated
from pyswarm.cli.composefile.convert.stack import FileObject
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.cli.deploy.planning.contents import compare_contents
from pyswarm.cli.deploy.stack.deployment import StackFile
from pyswarm.cli.parsing.typed_command import typed_compose
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import MAX_CREDENTIAL_BYTES, read_file
from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.recorded_paths import is_within, normalized
from pyswarm.common.system import strict_path
from pyswarm.common.text import escaped
from pyswarm.common.volumes.names import is_path

_PLACEHOLDER = "{password}"
_PASSWORD_BYTES = 16
#: The modification time that marks a password as unused. It is in 2001, which every file system can store.
_UNUSED_MTIME_S = 1_000_000_000
#: The modification time of an unused password without which a deployment has succeeded. So the project's data does
#: not depend on an earlier password.
_LEFT_OUT_MTIME_S = _UNUSED_MTIME_S + 60


def generate_secrets(client: Client, project: Project) -> None:
    """Writes a file with a random password for each secret that has ``x-pyswarm-generate`` and no file yet.

    A new password would lock the services out of what the old password protects. So this raises ComposeError,
    before any file is written, if a secret's file is missing or has a generated password that was never deployed,
    although the swarm has that secret, or has data that a ``down`` has left of the project and that may need the
    old password. It also raises ComposeError for an invalid ``x-pyswarm-generate``, and for a file that cannot be
    created.
    """
    unused = _still_unused(client, project)
    missing = {
        key: secret
        for key, secret in _generated(project).items()
        if not strict_path.lexists(secret.get("file", ""))
    }
    if not missing and not unused:
        return
    deployed = _deployed_names(client)
    templates = {key: project.position("secrets", key, GENERATE_KEY).data for key in missing}
    for key, secret in missing.items():
        if "file" not in secret or not isinstance(templates[key], str) or _PLACEHOLDER not in templates[key]:
            message = f'it must be a text with "{_PLACEHOLDER}", in a secret that has a file'
            raise project.error("secrets", key, GENERATE_KEY, message=message)
    problems = dict.fromkeys(missing, "is missing") | dict.fromkeys(unused, "was never deployed")
    for key, secret in (missing | unused).items():
        if secret["name"] in deployed:
            message = f"{secret['file']} {problems[key]}, and the swarm has this secret: get a copy of the file"
            raise project.error("secrets", key, "file", message=message)
    unproven = missing | {key: secret for key, secret in unused.items() if _mtime_s(secret) != _LEFT_OUT_MTIME_S}
    if volume := unproven and _volume_left(client, project.name):
        key, secret = next(iter(unproven.items()))
        message = (
            f"{secret['file']} {problems[key]}, and the data in the volume {volume} may need "
            f"{'another' if key in unused else 'its'} password: get a copy of the file, write a new one, or "
            f"delete the data with {quoted_command(typed_compose(), 'down', option('-v'))}"
        )
        raise project.error("secrets", key, "file", message=message)
    if path := unproven and _path_left(client, project):
        key, secret = next(iter(unproven.items()))
        message = (
            f"{secret['file']} {problems[key]}, and the data in {path} may need the password that it had: get a "
            "copy of the file, or write a new one"
        )
        raise project.error("secrets", key, "file", message=message)
    for key, secret in missing.items():
        try:
            _write(secret["file"], templates[key].replace(_PLACEHOLDER, secrets.token_hex(_PASSWORD_BYTES)))
        except OSError as exc:
            message = f"cannot create {secret['file']}: {exc.strerror}"
            raise project.error("secrets", key, "file", message=message) from exc
        print(escaped(f"Generated {secret['file']}: keep it, and do not commit it"), file=sys.stderr)


@contextmanager
def deploying_secrets(client: Client, project: Project) -> Iterator[None]:
    """Wraps a deployment, and afterwards marks each generated password that the swarm now has as deployed. The
    mark is the modification time of the password's file.

    A deployment that selects services, or fails, may leave some passwords undeployed.
    """
    try:
        yield
    except BaseException:
        # If the swarm does not answer, the next deployment asks.
        with suppress(CliError):
            _still_unused(client, project)
        raise
    if unused := _unused(project):
        deployed = _deployed_names(client)
        for secret in unused.values():
            _mark(secret["file"], None if secret["name"] in deployed else _LEFT_OUT_MTIME_S)


def _deployed_names(client: Client) -> set[str]:
    """Returns the names of all secrets in the swarm."""
    return {secret["Spec"]["Name"] for secret in client.listed("secrets")}


def _generated(project: Project) -> dict[str, Config]:
    """Returns the project's secrets that have ``x-pyswarm-generate``, by their names in the Compose file."""
    declared = project.model.get("secrets", {})
    return {key: secret for key, secret in declared.items() if is_generated(project, key)}


def _unused(project: Project) -> dict[str, Config]:
    """Returns the secrets with a generated password whose file has one of the fixed modification times that mean
    "never deployed". The keys are the secrets' names in the Compose file.
    """
    marks = (_UNUSED_MTIME_S, _LEFT_OUT_MTIME_S)
    return {key: secret for key, secret in _generated(project).items() if _mtime_s(secret) in marks}


def _mtime_s(secret: Config) -> float | None:
    """Returns the modification time of the secret's file, or None if the file cannot be found."""
    try:
        return os.stat(secret.get("file", "")).st_mtime
    except (OSError, ValueError):
        return None


def _still_unused(client: Client, project: Project) -> dict[str, Config]:
    """Returns the secrets whose generated passwords have never been deployed, by their names in the Compose file.

    The file of such a password has a fixed modification time. If the swarm has the content of such a file after
    all, the file gets the present time, and its secret is not returned.
    """
    unused, files = _unused(project), {}
    for key, secret in unused.items():
        # The deployment reports a file that cannot be read.
        with suppress(OSError):
            declared = FileObject(key, {"Name": secret["name"], "Labels": {}}, secret["file"])
            files[key] = StackFile.of("secret", declared, read_file(secret["file"], MAX_CREDENTIAL_BYTES))
    versions = compare_contents(client, project.name, list(files.values()), ()).versions if files else {}
    for key, file in files.items():
        if versions[file.key] is not None:
            _mark(unused.pop(key)["file"], None)
    return unused


def _mark(path: str, mtime_s: int | None) -> None:
    """Sets the file's modification time, which says whether its password was deployed. None sets the present time,
    which marks the password as used. Errors are ignored.
    """
    # A file that is read-only by now is compared with the swarm's secret each time.
    with suppress(OSError):
        os.utime(path, None if mtime_s is None else (mtime_s, mtime_s))


def _volume_left(client: Client, project: str) -> str:
    """Returns the name of one of the project's volumes if the project has no services, as after a ``down``, which
    removes the secrets but keeps the data. Returns an empty text if the project has services, or no volume.
    """
    if listed(client, "services", project):
        return ""
    volumes = client.get("/pyswarm/volumes", filters=json.dumps(filters_of(project)))["Volumes"]
    return next((str(volume["Name"]) for volume in volumes), "")


def _path_left(client: Client, project: Project) -> str:
    """Returns, as ``HOST:PATH``, a path on a host that may hold data which ``down`` has left of the project; empty
    if there is none, or if the project has services.

    That is a path which the swarm tracks like a volume, which no service uses now, and which is or contains the
    source of one of the project's writable bind mounts. It is found by the project's mounts and not by a label, as
    several projects may write to one path.
    """
    if listed(client, "services", project.name):
        return ""
    mounts = (mount for service in project.all_services.values() for mount in service.get("volumes", ()))
    sources = [normalized(m.get("source", "")) for m in mounts if m["type"] == "bind" and not m.get("read_only")]
    if not sources:
        return ""
    for volume in client.get("/pyswarm/volumes")["Volumes"]:
        name, about = volume["Name"], volume["Pyswarm"]
        if is_path(name) and not about["Claims"] and any(is_within(source, name) for source in sources):
            return volume_ref(volume)
    return ""


def _write(path: str, text: str) -> None:
    """Creates the file of a generated secret, readable only by its owner, with the fixed modification time that
    means "never deployed".
    """
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "xb", opener=lambda name, flags: os.open(name, flags, 0o600)) as file:
        file.write(text.encode())
        file.flush()
        os.utime(file.fileno(), (_UNUSED_MTIME_S, _UNUSED_MTIME_S))
