"""``pyswarm version`` and ``pyswarm info``."""

from __future__ import annotations

import platform
from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.http import API_VERSION
from pyswarm.cli.commands.swarm.policy import policy_lines
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.output import emit, template_of
from pyswarm.cli.shared.units import go_duration, human_bytes
from pyswarm.cli.specs.backups import interval_text, swarm_interval_s
from pyswarm.cli.specs.drills import drill_lines
from pyswarm.cli.specs.https import https_lines
from pyswarm.cli.specs.image_checks import image_check_lines
from pyswarm.cli.specs.saved_logs import saved_logs_lines
from pyswarm.cli.specs.volume_trash import trash_lines
from pyswarm.common.docker.engine_settings import engine_settings
from pyswarm.common.text import escaped
from pyswarm.common.version import VERSION

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SwarmInfo, SwarmSpec


@command("version", "pyswarm version\npyswarm version --format '{{.Server.Version}}'")
@click.option("-f", "--format", "form", help="'json' or a Go template")
@pass_client
def version(client: Client, form: str | None) -> None:
    """Show the version information."""
    own = {
        "Version": VERSION,
        "ApiVersion": API_VERSION,
        "PythonVersion": platform.python_version(),
        "Os": platform.system().lower(),
        "Arch": platform.machine(),
    }
    failure: CliError | None = None
    server: dict[str, Any] | None = None
    try:
        server = client.get("/version")
    except CliError as exc:
        failure = exc
    if form:
        try:
            emit(template_of(form).render({"Client": own, "Server": server}))
        except CliError as exc:
            # The reason why there is no server is more helpful than an error about a missing field.
            raise failure or exc from None
    else:
        emit(f"Client: pyswarm\n Version:           {own['Version']}\n API version:       {API_VERSION}")
        emit(f" Python version:    {own['PythonVersion']}\n OS/Arch:           {own['Os']}/{own['Arch']}")
        if server is not None:
            _print_server(server)
    if failure is not None:
        raise failure


def _print_server(server: dict[str, Any]) -> None:
    emit("\nServer:")
    for component in server.get("Components", []):
        details = component.get("Details") or {}
        emit(f" {component['Name']}:\n  Version:          {component['Version']}")
        if details.get("ApiVersion"):
            emit(f"  API version:      {details['ApiVersion']}")


@command("info", "pyswarm info\npyswarm info --format '{{.Swarm.LocalNodeState}}'")
@click.option("-f", "--format", "form", help="'json' or a Go template")
@pass_client
def info(client: Client, form: str | None) -> None:
    """Display system-wide information."""
    found = client.get("/info")
    if form:
        emit(template_of(form).render(found))
        return
    for title, key in (
        ("Containers", "Containers"), (" Running", "ContainersRunning"), (" Paused", "ContainersPaused"),
        (" Stopped", "ContainersStopped"), ("Images", "Images"), ("Engine Version", "ServerVersion"),
        ("Storage Driver", "Driver"),
    ):  # fmt: skip
        if key in found:
            emit(f"{title}: {found[key]}")
    _print_swarm(found["Swarm"])
    for title, key in (
        ("Kernel Version", "KernelVersion"), ("Operating System", "OperatingSystem"), ("OSType", "OSType"),
        ("Architecture", "Architecture"), ("CPUs", "NCPU"),
    ):  # fmt: skip
        if key in found:
            emit(f"{title}: {found[key]}")
    if "MemTotal" in found:
        emit(f"Total Memory: {human_bytes(found['MemTotal'])}")
    for title, key in (("Name", "Name"), ("Engine ID", "ID"), ("Docker Root Dir", "DockerRootDir")):
        if key in found:
            emit(f"{title}: {found[key]}")
    for title, values in engine_settings(found).items():
        # As with docker, names of registries are on lines of their own.
        if title.startswith(("Registry", "Insecure")):
            emit("\n ".join([f"{title}:", *values]))
        else:
            emit(f"{title}: {values[0]}")
    for warning in found.get("Warnings") or []:
        click.echo(escaped(warning), err=True)


def _print_swarm(swarm: SwarmInfo) -> None:
    emit(f"Swarm: {swarm['LocalNodeState']}")
    if swarm.get("Error"):
        emit(f" Error: {swarm['Error']}")
    if swarm["LocalNodeState"] != "active":
        return
    emit(f" NodeID: {swarm['NodeID']}")
    emit(f" Is Manager: {str(swarm['ControlAvailable']).lower()}")
    cluster = swarm.get("Cluster")
    if cluster:
        spec = cluster["Spec"]
        emit(f" ClusterID: {cluster['ID']}\n Managers: {swarm['Managers']}\n Nodes: {swarm['Nodes']}")
        emit(
            f" Default Address Pool: {'  '.join(cluster['DefaultAddrPool'])}\n SubnetSize: {cluster['SubnetSize']}"
        )
        emit(f" Data Path Port: {cluster['DataPathPort']}")
        emit(f" Task History Retention Limit: {spec['Orchestration']['TaskHistoryRetentionLimit']}")
        raft = spec["Raft"]
        emit(f" Raft:\n  Snapshot Interval: {raft['SnapshotInterval']}")
        emit(f"  Number of Old Snapshots to Retain: {raft['KeepOldSnapshots']}")
        emit(f" Heartbeat Period: {go_duration(spec['Dispatcher']['HeartbeatPeriod'])}")
        emit(f" Certificate Expiry: {go_duration(spec['CAConfig']['NodeCertExpiry'])}")
        for title, value in _optional_settings(spec).items():
            if value:
                emit(escaped(f" {title}: {value}"))
        schedules = (*drill_lines(spec), *image_check_lines(spec))
        kept = (*trash_lines(spec), *saved_logs_lines(spec))
        for line in (*kept, *schedules, *https_lines(spec), *policy_lines(spec)):
            emit(line)
    emit(f" Node Address: {swarm['NodeAddr']}")
    managers = sorted(m["Addr"] for m in swarm.get("RemoteManagers") or [])
    if managers:
        emit("\n  ".join([" Manager Addresses:", *managers]))


def _optional_settings(spec: SwarmSpec) -> dict[str, str]:
    """Returns settings of a swarm's spec by their titles in ``info``. A setting that is not set is empty."""
    extras = spec.get("Pyswarm") or {}
    log_driver = (spec.get("TaskDefaults") or {}).get("LogDriver") or {}
    backup_every_s = swarm_interval_s(spec)
    return {
        "External CAs": ", ".join(ca["URL"] for ca in spec["CAConfig"].get("ExternalCAs") or ()),
        "Autolock Managers": "true" if (spec.get("EncryptionConfig") or {}).get("AutoLockManagers") else "",
        "Log Driver": log_driver.get("Name", ""),
        # The values may be tokens, and people paste this output into bug reports. `--format` shows them.
        "Log Options": ", ".join(log_driver.get("Options") or ()),
        "Encrypted": "true" if extras.get("Encrypted") else "",
        "IPv6 Ports": "true" if extras.get("IPv6Ports") else "",
        "Volume Backups": f"every {interval_text(backup_every_s)}" if backup_every_s else "",
        "Large Backups": extras.get("LargeBackups", ""),
    }
