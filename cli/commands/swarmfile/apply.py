"""Carries out the changes of a plan, each with the calls of the command that makes it by hand."""

from collections.abc import Iterator
from contextlib import contextmanager
from http import HTTPStatus
from urllib.parse import quote

from pyswarm.cli.api.backup_stores import add_read_only
from pyswarm.cli.api.client import Client
from pyswarm.cli.api.refusals import list_cut_connections
from pyswarm.cli.api.stack_objects import failed, remove_services
from pyswarm.cli.commands.backup.store import print_key_to_terminal
from pyswarm.cli.commands.notify import add_target
from pyswarm.cli.commands.swarm.lock import print_unlock_command
from pyswarm.cli.commands.swarmfile import bodies
from pyswarm.cli.commands.swarmfile.plan import Change
from pyswarm.cli.commands.swarmfile.settings import swarm_spec
from pyswarm.cli.commands.swarmfile.state import HANDOVER_SECRET, SwarmState, read_state
from pyswarm.cli.commands.swarmfile.values import STORED, Entry
from pyswarm.cli.deploy.stack.service_request import image_of
from pyswarm.cli.shared.errors import DaemonError, ignoring_status
from pyswarm.cli.shared.json_objects import without_keys
from pyswarm.cli.shared.messages import add_advice, warn_last
from pyswarm.cli.shared.output import emit, fail_with, warn
from pyswarm.cli.specs.digests import ImageResolver, unless_spread
from pyswarm.cli.tasks.progress.convergence import wait_converged
from pyswarm.common.command_lines import command_line, option, quoted_command

#: The order of creations and updates, which services follow. Removals have the reverse order. Stores come first,
#: as only adding a store tests whether its bucket can be written.
_ORDER = (
    "backup_stores", "settings", "nodes", "networks", "secrets", "configs", "registries", "zones", "notifications",
    "users",
)  # fmt: skip
_PATHS = {
    "backup_stores": "/pyswarm/backup-stores", "registries": "/pyswarm/registries", "zones": "/pyswarm/zones",
    "notifications": "/pyswarm/notify", "users": "/pyswarm/users",
}  # fmt: skip


def apply_changes(client: Client, state: SwarmState, changes: list[Change]) -> None:
    """Makes the changes, and prints a line for each. Raises CliError at the first change that fails."""
    if HANDOVER_SECRET in state.objects["secrets"]:
        _remove_handover_secret(client)
    services = [change for change in changes if change.section == "services"]
    others = sorted(
        (change for change in changes if change not in services), key=lambda change: _ORDER.index(change.section)
    )
    for change in others:
        if change.wanted is not None:
            with _step(change):
                _put(client, state, change, change.wanted)
    # A removed service frees its ports for the other services.
    fail_with(
        remove_services(
            client, [state.objects["services"][change.name] for change in services if change.wanted is None]
        )
    )
    updated_ids = _put_services(client, {change.name: change for change in services if change.wanted})
    _warn_of_data_in_backups(client, [change for change in services if change.present is None])
    removals = [change for change in reversed(others) if change.wanted is None]
    if any(change.section in state.objects for change in removals):
        # A network, secret or config is in use until the update that drops it is complete.
        for service_id in updated_ids:
            wait_converged(client, service_id, quiet=True)
    for change in removals:
        with _step(change):
            client.delete(_path(change))


def _warn_of_data_in_backups(client: Client, creations: list[Change]) -> None:
    """Warns of each volume of the new services whose backups in a read-only store have yet to be restored."""
    mounts = [mount for change in creations for mount in (change.wanted or {}).get("Mounts", ())]
    if not mounts:
        return
    foreign = {store["Name"] for store in client.listed("pyswarm/backup-stores") if store.get("ReadOnly")}
    saved = {backup["Volume"] for backup in client.listed("pyswarm/backups") if backup["Store"] in foreign}
    for name in sorted(saved.intersection(mount.get("Source") for mount in mounts)):
        listing = quoted_command("pyswarm backup ls", name)
        restore = quoted_command("pyswarm volume restore --replace", "BACKUP", name)
        warn_last([f"the other swarm's data of {name} is not restored: choose from {listing}, and run {restore}"])


@contextmanager
def _step(change: Change) -> Iterator[None]:
    """Announces a change, and names it in the error of its requests."""
    verb = "create" if change.present is None else "update"
    verb = "remove" if change.wanted is None else verb
    emit(f"{verb.capitalize().removesuffix('e')}ing {change.title}")
    try:
        yield
    except DaemonError as exc:
        raise failed(f"failed to {verb} {change.title}", exc) from exc


def _path(change: Change) -> str:
    return f"{_PATHS.get(change.section, f'/{change.section}')}/{quote(change.name, safe='')}"


def _put(client: Client, state: SwarmState, change: Change, wanted: Entry) -> None:
    """Creates or updates an object other than a service. Versions are read again, as the swarm changes them."""
    section, name, present = change.section, change.name, change.present
    match section:
        case "settings":
            swarm = client.get("/swarm")
            client.post("/swarm/update", swarm_spec(swarm, wanted), version=str(swarm["Version"]["Index"]))
            if wanted["autolock"] and not swarm["Spec"]["EncryptionConfig"]["AutoLockManagers"]:
                print_unlock_command(client)
        case "nodes":
            node = client.one("nodes", state.objects[section][name]["ID"])
            body = bodies.node_body(node, wanted)
            client.post(f"/nodes/{node['ID']}/update", body, version=str(node["Version"]["Index"]))
        case "networks" if present is None:
            created = client.post("/networks/create", bodies.network_body(name, wanted))
            warn({"Warnings": [f"network {name}: {created['Warning']}"] if created.get("Warning") else []})
        case "networks":
            isolation = {"Isolate": wanted["isolate"], "Shared": wanted["shared"]}
            warn(client.post(f"/pyswarm{_path(change)}/update", isolation))
            if wanted["isolate"] == "on":
                list_cut_connections(client, name)
        case "secrets" | "configs" if present is None:
            client.post(f"/{section}/create", bodies.file_body(name, wanted))
        case "secrets" | "configs":
            version = str(client.one(section, name)["Version"]["Index"])
            warn(client.post(f"{_path(change)}/update", bodies.file_body(name, wanted), version=version))
        case "users" if present is None:
            # The certificate's key is dropped, so that it cannot end up in the repository beside the file.
            client.post("/pyswarm/users/create", bodies.user_body(name, wanted))
            renewal = command_line("pyswarm user update", name, option("--renew"))
            add_advice(f"To write the certificate of {name}: {renewal}")
        case "users":
            client.post(f"{_path(change)}/update", without_keys(bodies.user_body(name, wanted), ["Name"]))
        case "backup_stores":
            _put_store(client, name, wanted, is_new=present is None)
        case "notifications":
            add_target(client, name, wanted["url"])
        case "zones":
            zone = {"Name": name, "Provider": wanted["provider"], "Secret": wanted["secret"]}
            client.post("/pyswarm/zones", {**zone, "Server": wanted["server"]})
        case "registries":
            login = {"Registry": name, "Username": wanted["username"], "Password": wanted["password"]}
            client.post("/pyswarm/registries/login", login)


def _put_store(client: Client, name: str, wanted: Entry, *, is_new: bool) -> None:
    """Adds a backup store. The managers take its credentials only from a secret, which exists for that moment."""
    secret = {"content": wanted["credentials"].encode(), "labels": {}, "template_driver": ""}
    client.post("/secrets/create", bodies.file_body(HANDOVER_SECRET, secret))
    try:
        if wanted["read_only"]:
            key = "" if wanted["recovery_key"] is STORED else wanted["recovery_key"]
            add_read_only(client, name, wanted["url"], secret=HANDOVER_SECRET, recovery_key=key)
        else:
            client.post(
                "/pyswarm/backup-stores/add", {"Name": name, "URL": wanted["url"], "Secret": HANDOVER_SECRET}
            )
    finally:
        _remove_handover_secret(client)
    if wanted["read_only"]:
        warn_last([f"the backup store {name} is read-only, so this swarm's own backups do not go there"])
    elif is_new:
        print_key_to_terminal(client)


def _remove_handover_secret(client: Client) -> None:
    with ignoring_status(HTTPStatus.NOT_FOUND):
        client.delete(f"/secrets/{HANDOVER_SECRET}")


def _put_services(client: Client, changes: dict[str, Change]) -> list[str]:
    """Creates and updates services, and returns the IDs of the updated services."""
    if not changes:
        return []
    state, images, updated_ids = read_state(client), ImageResolver(client), []
    for spec in bodies.service_bodies({name: change.wanted or {} for name, change in changes.items()}, state):
        present = state.objects["services"].get(spec["Name"])
        has_new_image = present is None or image_of(present["Spec"]) != image_of(spec)
        with _step(changes[spec["Name"]]):
            unresolved = images.put(spec["TaskTemplate"], image_of(spec), "", ask=True) if has_new_image else []
            if present is None:
                answer = client.post("/services/create", spec)
            else:
                version = str(client.one("services", present["ID"])["Version"]["Index"])
                path = f"/services/{present['ID']}/update"
                answer = client.post(path, spec, version=version, resolveImage=str(int(has_new_image)))
                updated_ids.append(present["ID"])
        warn(answer, unless_spread(answer, unresolved))
    return updated_ids
