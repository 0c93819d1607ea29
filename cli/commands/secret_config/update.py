"""The commands ``pyswarm secret update`` and ``pyswarm config update``, which give a secret or config a new
content and wait until its services have it.
"""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.polling import polls
from pyswarm.cli.commands.secret_config.commands import content
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.key_values import pairs
from pyswarm.cli.shared.labels import warn_of_labels
from pyswarm.cli.shared.output import emit, fail_with, warn
from pyswarm.cli.specs.file_versions import newest_version
from pyswarm.cli.tasks.progress.convergence import wait_converged
from pyswarm.cli.tasks.states import is_stopped
from pyswarm.common.docker.secret_versions import split_name, versioned

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import FileSpec, SecretOrConfig, Service

_POLL_S = 0.2
#: How long to wait for a new version to appear in a service's spec. The leader normally puts it there at once.
_BEGIN_S = 60.0


def _make_update(kind: str, example: str) -> click.Command:
    @command("update", example, help=f"Create a new version of a {kind}, and update its services.")
    @click.argument("name", metavar=kind.upper())
    @click.argument("path", metavar="file|-")
    @click.option("-d", "--detach", is_flag=True, help="Do not wait for the services to converge")
    @click.option("-l", "--label", multiple=True, metavar="KEY=VALUE", help="Replace the labels")
    @click.option("-q", "--quiet", is_flag=True, help="Suppress progress output")
    @click.option("--template-driver", metavar="golang|none", help="Template driver [unchanged]")
    @pass_client
    def update(
        client: Client,
        name: str,
        path: str,
        detach: bool,
        label: tuple[str, ...],
        quiet: bool,
        template_driver: str | None,
    ) -> None:
        data = base64.b64encode(content(kind, path)).decode()
        found: SecretOrConfig = client.one(f"{kind}s", name)
        if split_name(found["Spec"]["Name"])[1]:
            raise UsageError(f"a version never changes: update {kind} {split_name(name)[0]} instead")
        spec: FileSpec = {**found["Spec"], "Data": data}
        if label:
            spec["Labels"] = pairs(label)
            warn_of_labels(pairs(label), kind)
        if template_driver is not None:
            spec["Templating"] = None if template_driver == "none" else {"Name": template_driver}
        version = str(found["Version"]["Index"])
        warn(client.post(f"/{kind}s/{quote(found['ID'])}/update", spec, version=version, now="1"))
        before, after = newest_version(found), newest_version(client.one(f"{kind}s", found["ID"]))
        emit(versioned(found["Spec"]["Name"], after))
        if before == after:
            click.echo("The content is the same, so there is no new version", err=True)
        elif not detach:
            _wait(client, kind, found["ID"], after, quiet)

    return update


def _wait(client: Client, kind: str, file_id: str, number: int, quiet: bool) -> None:
    """Waits until the services that use the secret or config ``file_id`` have converged on version ``number`` of
    its content, or until the user interrupts. Skips services that are fixed to one version, stopped services, and
    jobs.
    """
    errors, is_watched = [], False
    for service in client.listed("services", {}):
        if _version_in(service, kind, file_id) is None:
            continue
        name, is_job = service["Spec"]["Name"], service.get("JobStatus") is not None
        if is_job or is_stopped(service):
            if not quiet:
                emit(f"{'Job' if is_job else 'Stopped service'} {name} gets it when it runs again")
            continue
        if not quiet:
            emit(f"Updating service {name}")
        try:
            _wait_begun(client, service["ID"], kind, file_id, number)
            if not wait_converged(client, service["ID"], quiet=quiet):
                return
            is_watched = True
        except CliError as exc:
            errors.append(f"{name}: {exc}")
    fail_with(errors)
    if is_watched and not quiet:
        emit("A service is still rolled back if one of its new tasks crashes within a minute of its start")


def _wait_begun(client: Client, service_id: str, kind: str, file_id: str, number: int) -> None:
    """Waits until the service's spec refers to version ``number`` of the secret's or config's content, or to a
    later one. Also returns if the service has already rolled back from such a version, or no longer takes new
    versions. Raises CliError after a timeout.
    """

    def ask() -> tuple[Service, SecretOrConfig]:
        return client.one("services", service_id), client.one(f"{kind}s", file_id)

    for service, found in polls(ask, _POLL_S, _BEGIN_S):
        if (_version_in(service, kind, file_id) or number) >= number:
            return
        versions = (found.get("Pyswarm") or {}).get("Versions") or ()
        rolled_back: set[str] = set()
        for version in versions:
            if version["Number"] >= number:
                rolled_back.update(left["Service"] for left in version["Left"])
        if service["Spec"]["Name"] in rolled_back:
            return
    raise CliError(f"the service has not begun to use version {number}")


def _version_in(service: Service, kind: str, file_id: str) -> int | None:
    """Returns the number of the version of a secret's or config's content to which a service's spec refers.
    Returns None if the service does not use the secret or config ``file_id``, or is fixed to one version instead
    of getting each new one.
    """
    container = service["Spec"]["TaskTemplate"]["ContainerSpec"]
    references = {
        "secret": [
            (ref["SecretID"], ref["SecretName"], newest_version(ref)) for ref in container.get("Secrets") or ()
        ],
        "config": [
            (ref["ConfigID"], ref["ConfigName"], newest_version(ref)) for ref in container.get("Configs") or ()
        ],
    }
    for referenced_id, name, version in references[kind]:
        if referenced_id == file_id and not split_name(name)[1]:
            return version
    return None


secret_update = _make_update(
    "secret",
    'printf %s "$PASSWORD" | pyswarm secret update password -\npyswarm secret update --detach tls.key ./tls.key',
)
config_update = _make_update("config", "pyswarm config update nginx.conf ./nginx.conf")
