"""The subcommands ``create``, ``ls``, ``inspect`` and ``rm`` of ``pyswarm secret`` and ``pyswarm config``. The
same functions build both groups, as they are nearly the same.
"""

from __future__ import annotations

import base64
from collections.abc import Callable
from datetime import UTC, datetime
from typing import TYPE_CHECKING
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, may_be_stale, pass_client, refused
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import InputTooLarge, read_input
from pyswarm.cli.shared.key_values import pairs
from pyswarm.cli.shared.labels import warn_of_labels
from pyswarm.cli.shared.output import Row, each, emit, emit_lines, list_rows, natural, parse_filters
from pyswarm.cli.shared.output import inspect as print_inspected
from pyswarm.cli.shared.units import ago, shown_time
from pyswarm.cli.specs.file_versions import newest_version
from pyswarm.common.docker.file_limits import max_bytes, wrong_size

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import FileSpec, SecretOrConfig


def content(kind: str, path: str) -> bytes:
    """Reads the content for a secret or config from a file, or from standard input for ``-``. Raises CliError if
    it is unreadable, empty or too large.
    """
    where = "STDIN" if path == "-" else path
    try:
        data = read_input(path, max_bytes(kind))
    except OSError as exc:
        cause = wrong_size(kind) if isinstance(exc, InputTooLarge) else exc.strerror
        raise CliError(f"cannot read from {where}: {cause}") from exc
    if not data:
        raise CliError(f"cannot read from {where}: data is empty")
    return data


def _make_create(kind: str, unsupported: tuple[str, ...], example: str) -> click.Command:
    @refused(*unsupported)
    @command("create", example, help=f"Create a {kind} from a file or STDIN as content.")
    @click.argument("name", metavar=kind.upper())
    @click.argument("path", metavar="file|-")
    @click.option("-l", "--label", multiple=True, metavar="KEY=VALUE", help=f"{kind.capitalize()} labels")
    @click.option(
        "--template-driver", metavar="golang", default="", help="Template driver; expands templates for each task"
    )
    @pass_client
    def create(client: Client, name: str, path: str, label: tuple[str, ...], template_driver: str) -> None:
        templating = {"Templating": {"Name": template_driver}} if template_driver else {}
        data = base64.b64encode(content(kind, path)).decode()
        body = {"Name": name, "Labels": pairs(label), "Data": data, **templating}
        emit(client.post(f"/{kind}s/create", body)["ID"])
        warn_of_labels(pairs(label), kind)

    return create


def _make_ls(kind: str, columns: dict[str, str]) -> click.Command:
    @command("ls", f"pyswarm {kind} ls\npyswarm {kind} ls --filter name=tls -q", help=f"List {kind}s.")
    @click.option("-f", "--filter", "filters", multiple=True, help='Filter output ("name=tls", "label=tier")')
    @click.option("--format", "form", help="'json', 'table TEMPLATE' or a Go template")
    @click.option("-q", "--quiet", is_flag=True, help="Only display IDs")
    @pass_client
    @may_be_stale
    def ls(client: Client, filters: tuple[str, ...], form: str | None, quiet: bool) -> None:
        found: list[SecretOrConfig] = client.listed(f"{kind}s", parse_filters(filters))
        found.sort(key=lambda obj: natural(obj["Spec"]["Name"]))
        if quiet:
            for obj in found:
                emit(obj["ID"])
            return
        now = datetime.now(UTC)
        rows: list[Row] = [
            {
                "ID": obj["ID"],
                "Name": obj["Spec"]["Name"],
                "Driver": "",
                "CreatedAt": ago(obj["CreatedAt"], now),
                "UpdatedAt": ago(obj["UpdatedAt"], now),
                "Version": str(newest_version(obj)),
                "Labels": ",".join(f"{k}={v}" for k, v in sorted((obj["Spec"].get("Labels") or {}).items())),
            }
            for obj in found
        ]
        list_rows(rows, columns, form, [name for name in columns if name != "Labels"])

    return ls


def _make_inspect(kind: str, pretty_lines: Callable[[SecretOrConfig], list[str]]) -> click.Command:
    @command(
        "inspect",
        f"pyswarm {kind} inspect tls\npyswarm {kind} inspect --format '{{{{.Spec.Labels}}}}' tls",
        help=f"Display detailed information on one or more {kind}s.",
    )
    @click.argument("refs", metavar=f"{kind.upper()} [{kind.upper()}...]", nargs=-1, required=True)
    @click.option("-f", "--format", "form", help="'json' or a Go template")
    @click.option("--pretty", is_flag=True, help="Print the information in a human friendly format")
    @pass_client
    def inspect(client: Client, refs: tuple[str, ...], form: str | None, pretty: bool) -> None:
        if pretty:
            for ref in refs:
                emit_lines(pretty_lines(client.one(f"{kind}s", ref)))
            return
        print_inspected(refs, lambda ref: client.one(f"{kind}s", ref), form, None)

    return inspect


def _make_rm(kind: str) -> click.Command:
    @command("rm", f"pyswarm {kind} rm tls old", help=f"Remove one or more {kind}s.")
    @click.argument("refs", metavar=f"{kind.upper()} [{kind.upper()}...]", nargs=-1, required=True)
    @pass_client
    def rm(client: Client, refs: tuple[str, ...]) -> None:
        each(refs, lambda ref: client.delete(f"/{kind}s/{quote(ref, safe='')}"))

    return rm


def _label_lines(spec: FileSpec) -> list[str]:
    given = spec.get("Labels") or {}
    return ["Labels:", *(f" - {k}={v}" if v else f" - {k}" for k, v in sorted(given.items()))] if given else []


def _version_lines(obj: SecretOrConfig) -> list[str]:
    """Returns the lines of ``inspect --pretty`` that list the versions of a secret or config, each with the
    services that use it. Returns no lines if the content has never changed.
    """
    versions = (obj.get("Pyswarm") or {}).get("Versions") or ()
    lines = ["Versions:"] if versions else []
    for version in versions:
        lines.append(
            f" {version['Number']}\t{shown_time(version['CreatedAt'])}\t{' '.join(version['Services']) or '-'}"
        )
        lines += [f"  {left['Service']} went back: {left['Why'] or 'by request'}" for left in version["Left"]]
    return lines


def _pretty_secret(obj: SecretOrConfig) -> list[str]:
    return [
        f"ID:              {obj['ID']}",
        f"Name:              {obj['Spec']['Name']}",
        *_label_lines(obj["Spec"]),
        "Driver:            ",
        f"Created at:        {shown_time(obj['CreatedAt'])}",
        f"Updated at:        {shown_time(obj['UpdatedAt'])}",
        *_version_lines(obj),
    ]


def _pretty_config(obj: SecretOrConfig) -> list[str]:
    return [
        f"ID:\t\t\t{obj['ID']}",
        f"Name:\t\t\t{obj['Spec']['Name']}",
        *_label_lines(obj["Spec"]),
        f"Created at:            \t{shown_time(obj['CreatedAt'])}",
        f"Updated at:            \t{shown_time(obj['UpdatedAt'])}",
        *_version_lines(obj),
        "Data:",
        *base64.b64decode(obj["Spec"].get("Data") or "").decode(errors="replace").split("\n"),
    ]


_CONFIG_COLUMNS = {
    "ID": "ID", "Name": "NAME", "CreatedAt": "CREATED", "UpdatedAt": "UPDATED", "Version": "VERSION",
    "Labels": "LABELS",
}  # fmt: skip
_SECRET_COLUMNS = {
    "ID": "ID", "Name": "NAME", "Driver": "DRIVER", "CreatedAt": "CREATED", "UpdatedAt": "UPDATED",
    "Version": "VERSION", "Labels": "LABELS",
}  # fmt: skip

secret_create = _make_create(
    "secret",
    ("d/driver",),
    "pyswarm secret create --label tier=front tls.key ./tls.key\n"
    'printf %s "$PASSWORD" | pyswarm secret create password -',
)
secret_ls = _make_ls("secret", _SECRET_COLUMNS)
secret_inspect = _make_inspect("secret", _pretty_secret)
secret_rm = _make_rm("secret")
config_create = _make_create(
    "config",
    (),
    "pyswarm config create nginx.conf ./nginx.conf\n"
    "pyswarm config create --template-driver golang site.conf ./site.conf.tmpl",
)
config_ls = _make_ls("config", _CONFIG_COLUMNS)
config_inspect = _make_inspect("config", _pretty_config)
config_rm = _make_rm("config")
