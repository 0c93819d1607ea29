"""Finds the changes of a plan that the swarm would refuse, before any change is made.

The leader tries out secrets, configs, networks and services. For the other objects it has no such call, so this
module applies the managers' own rules. What it imports must need only the libraries that every client has.
"""

import json
from collections.abc import Iterator
from copy import deepcopy
from graphlib import CycleError

import msgspec

from pyswarm.cli.api.backup_stores import check_bucket
from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.swarmfile import bodies
from pyswarm.cli.commands.swarmfile.load import SwarmFile
from pyswarm.cli.commands.swarmfile.plan import NOUNS, Change
from pyswarm.cli.commands.swarmfile.services import service_entry
from pyswarm.cli.commands.swarmfile.settings import swarm_spec
from pyswarm.cli.commands.swarmfile.state import SwarmState
from pyswarm.cli.commands.swarmfile.values import STORED, Entry
from pyswarm.cli.composefile.syntax.value import ComposeError
from pyswarm.cli.deploy.stack.leader_check import StackPart, first_refused
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.common.docker.isolation_options import parse_shared
from pyswarm.common.docker.labels import DOMAIN_SECRET_LABELS
from pyswarm.common.docker.secret_versions import split_name
from pyswarm.common.errors import InvalidArgument, PermissionDenied
from pyswarm.common.security.registry_auth import address_of
from pyswarm.common.security.user_rules import check_user
from pyswarm.common.types import ENGINE_NETWORKS, Secret, SecretSpec, User
from pyswarm.common.types.cluster import Policy
from pyswarm.common.types.notify import check_name, check_url
from pyswarm.common.types.zone import ZoneSpec
from pyswarm.gateway.docker_json import specs as parsers
from pyswarm.manager.control.validate import specs as rules
from pyswarm.manager.resources.zones.settings import request_for


class SwarmChecks:
    """Checks the ``changes`` that make the swarm in ``state`` match ``file``."""

    def __init__(self, client: Client, file: SwarmFile, state: SwarmState, changes: list[Change]) -> None:
        self._client, self._file, self._state = client, file, state
        self._removed = [change for change in changes if change.wanted is None]
        self._wanted = {(change.section, change.name): change.wanted for change in changes if change.wanted}
        self._settings = self._wanted.get(("settings", ""), state.sections["settings"][""])

    def problems(self) -> Iterator[ComposeError]:
        """Yields the problems that show without a trial by the leader."""
        for (section, name), wanted in self._wanted.items():
            try:
                self._check(section, name, wanted)
            except (InvalidArgument, PermissionDenied) as exc:
                yield self._file.error(str(exc), section, name)
        yield from self._broken_references()
        caller = self._client.get("/pyswarm/whoami")["Name"]
        is_removed = any((change.section, change.name) == ("users", caller) for change in self._removed)
        if is_removed or self._wanted.get(("users", caller), {}).get("role", "admin") != "admin":
            advice = "keep that user as an admin, or run the command as another admin"
            yield self._file.error(f"this would lock you out, as you are {caller}: {advice}", "users", caller)

    def _check(self, section: str, name: str, wanted: Entry) -> None:
        if section == "settings":
            rules.check_cluster(parsers.cluster_spec(_as_sent(swarm_spec(self._state.swarm, wanted))))
        elif section == "nodes":
            rules.check_node(parsers.node_spec(bodies.node_body(self._state.objects[section][name], wanted)))
        elif section == "networks":
            parse_shared(wanted["shared"])
        elif section == "users":
            check_user(msgspec.convert(bodies.user_body(name, wanted), User))
        elif section == "notifications":
            check_url(check_name(name), wanted["url"])
        elif section == "zones":
            content = self._file.sections.get("secrets", {}).get(wanted["secret"], {}).get("content")
            if isinstance(content, bytes):
                secret = Secret(id="", spec=SecretSpec(name=wanted["secret"], data=content))
                request_for(name, ZoneSpec(wanted["provider"], "", wanted["server"]), secret)
        elif section == "backup_stores" and wanted["read_only"] and "recovery_key" not in wanted:
            raise InvalidArgument("the bucket holds another swarm's backups: give that swarm's recovery_key")
        elif section == "services":
            spec = parsers.service_spec(_as_sent(bodies.service_bodies({name: wanted}, self._state)[0]))
            if name not in self._state.objects[section]:
                rules.check_service(spec)
            rules.check_policy(spec, Policy(allowed=tuple(self._settings["allow"])))

    def _broken_references(self) -> Iterator[ComposeError]:
        """Yields an error for each network, secret or config that a service or zone would lack afterwards."""
        state, removed = self._state, {(change.section, change.name) for change in self._removed}
        users = {("zones", name): zone for name, zone in state.sections["zones"].items()}
        if any(section in ("networks", "secrets", "configs") for section, _ in removed):
            names = state.network_names
            users |= {
                ("services", name): service_entry(found["Spec"], names)
                for name, found in state.objects["services"].items()
            }
        users |= {key: wanted for key, wanted in self._wanted.items() if key[0] in ("services", "zones")}
        for user in sorted(users.keys() - removed):
            for section, name in _needs(users[user]):
                noun = section.removesuffix("s")
                if (section, name) in removed:
                    holder = f"{NOUNS[user[0]]} {user[1]}"
                    yield self._file.error(f"cannot prune the {noun} {name}, which the {holder} uses", section)
                elif user in self._wanted and name not in {
                    **state.objects[section],
                    **self._file.sections.get(section, {}),
                }:
                    advice = "add it to the file, or first deploy the stack that has it"
                    yield self._file.error(f"there is no {noun} {name}: {advice}", *user)

    def refusals(self) -> Iterator[ComposeError]:
        """Has the leader, the registries and the buckets try out the changes, and yields their refusals."""
        parts, services = [], {}
        for (section, name), wanted in self._wanted.items():
            if section in ("secrets", "configs"):
                parts.append(StackPart(section.removesuffix("s"), name, bodies.file_body(name, wanted)))
            elif section == "networks" and name not in self._state.objects[section]:
                parts.append(StackPart("network", name, bodies.network_body(name, wanted)))
            elif section == "services":
                services[name] = self._without_new_stores(wanted)
            elif section in ("registries", "backup_stores"):
                try:
                    self._try_credentials(section, name, wanted)
                except DaemonError as exc:
                    yield self._file.error(str(exc), section, name)
        try:
            specs = bodies.service_bodies(services, self._state)
        except CycleError as exc:
            yield self._file.error(f"DependsOn forms a cycle: {' -> '.join(exc.args[1])}", "services")
            return
        present = Policy(allowed=tuple(self._state.sections["settings"][""]["allow"]))
        for spec in specs:
            try:
                rules.check_policy(parsers.service_spec(_as_sent(spec)), present)
            except PermissionDenied:
                continue  # The leader would judge the service by the policy that the file replaces.
            parts.append(StackPart("service", spec["Name"], spec))
        removed = [change.name for change in self._removed if change.section == "services"]
        if parts and (refused := first_refused(self._client, parts, removed, keeps_containers=True)):
            yield self._file.error(refused.reason, f"{refused.kind}s", refused.name)

    def _without_new_stores(self, service: Entry) -> Entry:
        """Returns a service without each ``backup-to`` that names a writable store which the leader lacks yet."""
        service = deepcopy(service)
        for mount in service.get("Mounts", ()):
            options = mount.get("VolumeOptions", {}).get("DriverConfig", {}).get("Options", {})
            store = self._wanted.get(("backup_stores", options.get("backup-to", "")))
            if store is not None and not store["read_only"]:
                del options["backup-to"]
        return service

    def _try_credentials(self, section: str, name: str, wanted: Entry) -> None:
        """Raises DaemonError if a registry or a bucket refuses the file's credentials."""
        if section == "registries":
            login = {"username": wanted["username"], "password": wanted["password"]}
            self._client.post("/auth", {**login, "serveraddress": address_of(name)})
        elif wanted.get("recovery_key") is not STORED or not wanted["read_only"]:
            key = wanted["recovery_key"] if wanted["read_only"] else ""
            check_bucket(self._client, wanted["url"], credentials=wanted["credentials"], recovery_key=key)


def _as_sent(body: object) -> object:
    """Returns a body as the gateway gets it, with plain numbers."""
    return json.loads(json.dumps(body))


def _needs(user: Entry) -> Iterator[tuple[str, str]]:
    """Yields the section and the name of each network, secret and config that a service or a zone refers to."""
    if "secret" in user:
        yield "secrets", user["secret"]
    for attachment in user.get("Networks", ()):
        if attachment.get("Target", "") not in ENGINE_NETWORKS:
            yield "networks", attachment.get("Target", "")
    for section, references, key in (("secrets", "Secrets", "SecretName"), ("configs", "Configs", "ConfigName")):
        yield from ((section, split_name(reference.get(key, ""))[0]) for reference in user.get(references, ()))
    labels = {**user.get("ContainerLabels", {}), **user.get("Labels", {})}
    yield from (("secrets", labels[label]) for label in DOMAIN_SECRET_LABELS if labels.get(label))
