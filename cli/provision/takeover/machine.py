"""What a takeover does on one host: it calls the engine's API, and runs shell scripts as root.

A command *claims* the hosts before it changes them. Each script that changes the host waits for the scripts of
earlier commands, and refuses to run once a later command has claimed the host. Calls of an API cannot do
that, so ``require_owner`` comes before them.
"""

import base64
import json
import shlex
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from importlib import resources
from ipaddress import IPv4Network
from typing import Any
from urllib.parse import urlencode

import msgspec
from cryptography import x509

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.http import HttpConnection, SocketLike
from pyswarm.cli.provision.takeover.inventory import HELPER, HostFacts
from pyswarm.cli.provision.takeover.record import Record, decode_record
from pyswarm.cli.shared.errors import CliError, DaemonError, NoAnswer, NoDaemon
from pyswarm.common.command_lines import command_line
from pyswarm.common.network.host_addresses import ip_objects, is_catch_all, is_local_interface

DIRECTORY = "/var/lib/pyswarm-move-in"
#: Long enough for an engine to leave its swarm.
_ENGINE_TIMEOUT_S = 120.0
#: For how long a host's word that this command owns it is trusted. No other command gets far in that time.
_OWNER_TRUSTED_S = 3.0
_UDP_PROGRAM = "udp_flows.py"
_FACTS = """
set +e
exec 2>/dev/null
fact() {{ printf '%s=%s\n' "$1" "$2"; }}
fact listening "$(ss -lntuH | awk '{{ n = split($5, part, ":"); printf "%s/%s ", part[n], $1 }}')"
fact routes "$(ip -j -4 route)"
fact links "$(ip -j -4 addr show up)"
fact certificate "$(base64 -w0 {root}/swarm/certificates/swarm-node.crt)"
systemctl cat docker.service >/dev/null && fact unit
fact settings "$(base64 -w0 {config})"
if [ -e {config} ] && dockerd --help | grep -q -e --validate; then
  said=$(dockerd --validate --config-file {config} 2>&1) || fact settings_error "$(echo $said)"
fi
command -v python3 >/dev/null && fact python
command -v docker >/dev/null && fact docker
[ ! -d {directory}/swarm ] || fact saved
"""
#: The managers still write to their logs, so a copy counts only if nothing has changed while it was made.
_SAVE = """
for attempt in $(seq 20); do
  rm -rf {directory}/swarm.new
  cp -a {root}/swarm {directory}/swarm.new && diff -rq {root}/swarm {directory}/swarm.new >/dev/null && break
  [ "$attempt" -lt 20 ] || {{ echo "cannot copy {root}/swarm to {directory}: is its disk full?"; exit 1; }}
  sleep 0.2
done
test -s {directory}/swarm.new/certificates/swarm-node.key
rm -rf {directory}/swarm
mv {directory}/swarm.new {directory}/swarm
find {directory} -exec sync {{}} +
"""
#: An engine deletes the rules of a port in the routing mesh only with the port's last backend, and only if all
#: goes well. A rule that stays would lead the port's connections into a namespace that is gone, or accept that
#: port between any containers.
_LEAVE = """
test -s {directory}/swarm/certificates/swarm-node.key || {{ echo "its copy of the state is gone"; exit 1; }}
for attempt in $(seq 30); do
  said=$(docker -H {engine} swarm leave --force 2>&1) && break
  [ "$(docker -H {engine} info -f '{{{{.Swarm.LocalNodeState}}}}' 2>/dev/null)" != inactive ] || break
  [ "$attempt" -lt 30 ] || {{ echo "cannot leave Docker Swarm: $said"; exit 1; }}
  sleep 1
done
for table in nat filter; do iptables -w 5 -t $table -F DOCKER-INGRESS >/dev/null 2>&1 || true; done
"""
_ENGINE_LISTENERS = """
ss -lntupH 2>/dev/null | awk '/"dockerd"/ { n = split($5, part, ":"); print part[n] "/" $1 }'
"""
#: All hosts see the same files on a network file system, so those say nothing about a host.
_FILLED = """
for path in {paths}; do
  case $(stat -f -c %T "$path" 2>/dev/null) in nfs*|cifs|smb*|ceph|fuse*|gfs*|ocfs*|lustre) continue ;; esac
  find -H "$path" -maxdepth 0 ! -empty 2>/dev/null || true
done
"""
_RESTORE = """
test -s {directory}/swarm/certificates/swarm-node.key
systemctl stop docker.socket 2>/dev/null || true
systemctl stop docker.service
rm -rf {root}/swarm
cp -a {directory}/swarm {root}/swarm
find {root}/swarm -exec sync {{}} +
"""
#: Makes an image of the host's own ``sleep``, so that no registry is needed.
_IMPORT = """
program=$(readlink -f /bin/sleep)
mkdir -p image/bin
cp "$program" image/bin/sleep
ldd "$program" | grep -o '/[^ ]*' | xargs -r cp -L --parents -t image
tar -C image -c . | docker -H {engine} import - {name} >/dev/null
"""


class Engine:
    """Sends requests to a Docker Engine, in the newest version of the API that the engine has."""

    def __init__(self, connect: Callable[[float], SocketLike], timeout_s: float = _ENGINE_TIMEOUT_S) -> None:
        self._connect = connect
        self._connection = HttpConnection(connect, timeout_s)

    def get(self, path: str, /, **query: str) -> Any:
        return self._request("GET", path, query)

    def post(self, path: str, body: Any = None, /, **query: str) -> Any:
        return self._request("POST", path, query, body)

    def delete(self, path: str, /, **query: str) -> Any:
        return self._request("DELETE", path, query)

    def look_up(self, image: str, auth: str, timeout_s: float) -> None:
        """Has the engine ask a registry for an image. Raises DaemonError or NoAnswer if that fails."""
        impatient = Engine(self._connect, timeout_s)
        try:
            impatient._request("GET", f"/distribution/{image}/json", {}, headers={"X-Registry-Auth": auth})
        finally:
            impatient.close()

    def close(self) -> None:
        """Closes the connection; the next request opens it again."""
        self._connection.close()

    def _request(
        self, method: str, path: str, query: Mapping[str, str], body: Any = None, headers: Mapping[str, str] = {}
    ) -> Any:
        data = None if method == "GET" else b"" if body is None else json.dumps(body).encode()
        url = f"{path}?{urlencode(query)}" if query else path
        try:
            reply = self._connection.request(method, url, {"Content-Type": "application/json", **headers}, data)
            text = reply.read()
        except OSError as exc:
            self.close()
            kind = NoAnswer if isinstance(exc, TimeoutError) else NoDaemon
            raise kind(f"Docker Engine does not answer: {exc.strerror or str(exc) or 'it has hung up'}") from exc
        value = None
        with suppress(ValueError):
            value = json.loads(text)
        if reply.status >= 400:
            message = value.get("message") if isinstance(value, dict) else None
            raise DaemonError(reply.status, message or f"HTTP status {reply.status}")
        return value


#: The API of either swarm. Failures raise CliError.
Api = Client | Engine


class Machine(ABC):
    """A host of the swarm. ``engine`` serves Docker Swarm, and ``swarm`` is the client of the host's pyswarmd."""

    directory = DIRECTORY
    engine_url = "unix:///var/run/docker.sock"
    engine_config = "/etc/docker/daemon.json"
    ufw_directory = "/etc/ufw"
    backups = "/var/backups/pyswarm"

    def __init__(self, name: str, hostname: str, engine: Engine, swarm: Client) -> None:
        #: What the user calls the host.
        self.name = name
        self.hostname = hostname
        self.engine = engine
        self.swarm = swarm
        self._owner = ""
        self._confirmed_s = 0.0

    @abstractmethod
    def run(self, script: str, files: Mapping[str, bytes] | None = None) -> list[str]:
        """Runs a shell script with ``set -e``, and returns its lines. With ``files``, it runs in a temporary
        directory that has these files. Raises CliError if it fails.
        """

    @abstractmethod
    def complete_join(self, manager: Client, role: str) -> None:
        """Waits until the host is a healthy node of the new swarm, and sets it up as any new host."""

    @abstractmethod
    def run_doctor(self) -> None:
        """Raises CliError if the host cannot run tasks of the new swarm."""

    def facts(self, data_root: str) -> HostFacts:
        """Looks at the host, and changes nothing."""
        script = _FACTS.format(root=shlex.quote(data_root), directory=self.directory, config=self.engine_config)
        return parse_facts(self.run(script))

    def engine_listeners(self) -> set[str]:
        """Returns the ports on which the engine's own process listens, such as ``80/tcp``."""
        return set(self.run(_ENGINE_LISTENERS))

    def read_record(self) -> Record | None:
        """Returns the host's copy of the record, or None."""
        return _decoded(self.run(f"[ ! -e {self.directory}/record ] || base64 {self.directory}/record"))

    def claim(self, owner: str) -> Record | None:
        """Takes the host from any earlier command, and returns the record as that command has left it."""
        self._owner = owner
        self.run(f"mkdir -p -m 700 {self.directory}\n{self._locked()}\necho {owner} >{self.directory}/owner")
        return self.read_record()

    def require_owner(self) -> None:
        """Raises CliError if a later command has claimed the host."""
        # The monotonic clock stands still while a laptop sleeps.
        if abs(time.time() - self._confirmed_s) >= _OWNER_TRUSTED_S:
            self._change("true")

    def write_record(self, record: Record) -> None:
        """Replaces the host's copy of the record, so that it outlasts a power cut."""
        path = f"{self.directory}/record"
        script = f"cp record {path}.new\nsync {path}.new\nmv {path}.new {path}\nsync {self.directory}"
        self._change(script, {"record": msgspec.json.encode(record)})

    def forget(self) -> None:
        """Deletes the copy of Docker Swarm's state, and then the record."""
        self._change(f"rm -rf {self.directory}/swarm {self.directory}/swarm.new\nrm -rf {self.directory}")

    def save_state(self, data_root: str) -> None:
        """Copies the engine's state as a node of Docker Swarm to a safe place, and flushes the copy."""
        self._change(_SAVE.format(root=shlex.quote(data_root), directory=self.directory))

    def leave_docker_swarm(self) -> None:
        """Makes the engine leave Docker Swarm, which deletes its state. Refuses unless that state is saved."""
        self._change(_LEAVE.format(directory=self.directory, engine=self.engine_url))

    def restore_state(self, data_root: str) -> None:
        """Stops the engine, and gives it the saved state."""
        self.engine.close()
        self._change(_RESTORE.format(root=shlex.quote(data_root), directory=self.directory))

    def start_engine(self) -> None:
        # The engine must not inherit the lock.
        self._change(
            "systemctl reset-failed docker.service 2>/dev/null || true\nsystemctl start docker.service 9<&-"
        )

    def delete_udp_flows(self, ports: Iterable[int]) -> None:
        """Deletes the conntrack entries of the UDP flows to these ports of the host."""
        program = resources.files(__package__).joinpath(_UDP_PROGRAM).read_bytes()
        self._change(shlex.join(["python3", "-IS", _UDP_PROGRAM, *map(str, ports)]), {_UDP_PROGRAM: program})

    def import_helper_image(self) -> None:
        """Gives the engine the image ``HELPER``, which has the program ``/bin/sleep``."""
        self._change(_IMPORT.format(engine=self.engine_url, name=HELPER), {"empty": b""})

    def read_files(self, pid: int, paths: Iterable[str]) -> list[bytes]:
        """Returns the content of files in the container that has the process ``pid``."""
        commands = (f"printf =; base64 -w0 {shlex.quote(f'/proc/{pid}/root{path}')}; echo" for path in paths)
        try:
            lines = self.run("\n".join(commands))
        except CliError:
            # The error quotes the last lines of the output, which are secrets.
            raise CliError(f"cannot read the secrets from the task of {HELPER} on {self.name}") from None
        return [base64.b64decode(line.removeprefix("=")) for line in lines]

    def filled_among(self, paths: Iterable[str]) -> frozenset[str]:
        """Returns those of the paths that have content on the host's own disks."""
        listed = shlex.join(paths)
        return frozenset(self.run(_FILLED.format(paths=listed)) if listed else ())

    def empty_among(self, directories: Iterable[str]) -> set[str]:
        """Returns those of the directories that exist and are empty."""
        tests = (f"find {shlex.quote(path)} -maxdepth 0 -empty 2>/dev/null || true" for path in directories)
        return set(self.run("\n".join(tests)))

    def back_up_swarm(self, name: str, passphrase: str = "") -> str:
        """Saves a backup of the new swarm on this manager's host, and returns its path."""
        path, files = f"{self.backups}/{name}", {"passphrase": passphrase.encode()} if passphrase else None
        command = "pyswarm swarm backup --passphrase-file passphrase" if files else "pyswarm swarm backup"
        self._change(f"mkdir -p -m 700 {self.backups}\n{command_line(command, path)}", files)
        return path

    def _locked(self) -> str:
        return f"exec 9<{self.directory}\nflock 9"

    def _change(self, script: str, files: Mapping[str, bytes] | None = None) -> None:
        is_own = f'[ "$(cat {self.directory}/owner 2>/dev/null)" = {shlex.quote(self._owner)} ]'
        refuse = "echo 'another command has continued the takeover, so this one stops'; exit 1"
        lock = f"[ -d {self.directory} ] || {{ {refuse}; }}\n{self._locked()}"
        asked_s = time.time()
        self.run(f"{lock}\n{is_own} || {{ {refuse}; }}\n{script}", files)
        self._confirmed_s = asked_s


def _decoded(lines: Iterable[str]) -> Record | None:
    if not (data := base64.b64decode("".join(lines))):
        return None
    try:
        return decode_record(data)
    except msgspec.DecodeError as exc:
        raise CliError(f"cannot read the record in {DIRECTORY} ({exc}): use the release that wrote it") from exc


def _parse_settings(data: bytes) -> tuple[Mapping[str, object], str]:
    """Returns the settings in an engine's ``daemon.json``, and why the file is invalid or else an empty text."""
    try:
        settings = json.loads(data) if data.strip() else {}
    except ValueError as exc:
        return {}, f"it is no valid JSON: {exc}"
    return (settings, "") if isinstance(settings, dict) else ({}, "it is no JSON object")


def _is_specific(route: Mapping[str, Any]) -> bool:
    """Returns whether a route, as ``ip -j`` prints it, would keep the new swarm from using its addresses."""
    destination = route.get("dst", "default")
    has_gateway = "gateway" in route or "nexthops" in route
    return destination != "default" and not is_catch_all(IPv4Network(destination, strict=False), has_gateway)


def parse_facts(lines: Iterable[str]) -> HostFacts:
    """Parses the ``NAME=VALUE`` lines of the script that looks at a host."""
    values = dict(line.partition("=")[::2] for line in lines)
    routes = (
        route for route in ip_objects(values.get("routes", "")) if not is_local_interface(route.get("dev", ""))
    )
    links = ip_objects(values.get("links", ""))
    pem = base64.b64decode(values.get("certificate", ""))
    settings, settings_error = _parse_settings(base64.b64decode(values.get("settings", "")))
    return HostFacts(
        listening=frozenset(values.get("listening", "").split()),
        routes=tuple(route["dst"] for route in routes if _is_specific(route)),
        mtus={
            info["local"]: link["mtu"] for link in links for info in link.get("addr_info", ()) if "local" in info
        },
        expires_at=x509.load_pem_x509_certificate(pem).not_valid_after_utc if pem else None,
        can_restart_engine="unit" in values,
        engine_settings=settings,
        settings_error=values.get("settings_error") or settings_error,
        has_python="python" in values,
        has_docker_command="docker" in values,
        has_saved_state="saved" in values,
    )
