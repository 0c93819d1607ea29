"""A swarm with nginx as its service, and a client outside it."""

import time
from pathlib import Path

from lab import processes
from lab.names import lab_of
from support.cluster import Cluster
from support.env import wait_until
from support.outside import Outside

#: The timeout of every wait. It is only meant to end a hang, so it is long enough for a busy machine.
TIMEOUT_S = 300.0
BODY = "x" * 1024
_POLL_S = 0.02
_NGINX = f"""\
daemon off;
master_process off;
user root;
pid /tmp/nginx.pid;
events {{}}
http {{
  access_log off;
  keepalive_requests 1000000000;
  client_body_temp_path /tmp;
  fastcgi_temp_path /tmp;
  proxy_temp_path /tmp;
  scgi_temp_path /tmp;
  uwsgi_temp_path /tmp;
  server {{
    listen 80;
    return 200 {BODY};
  }}
}}
"""


def bind_mount(path: Path | str) -> str:
    """Returns the option that gives a service one of this machine's paths, which the lab's hosts share."""
    return f"--mount=type=bind,source={path},target={path},readonly"


def system_mounts() -> list[str]:
    """Returns the options with which busybox's image can run this machine's dynamically linked programs."""
    return [bind_mount(path) for path in ("/usr", "/lib", "/lib64") if Path(path).exists()]


class Rig:
    """The setup of the HTTPS benchmarks: a swarm whose manager is h1 and whose h2 runs nginx, and a client outside
    it. ``repeat`` is the number of rounds.
    """

    def __init__(self, cluster: Cluster, directory: Path, repeat: int) -> None:
        self.cluster = cluster
        self.lab = cluster.lab
        self.directory = directory
        self.repeat = repeat
        self.outside = Outside(cluster.lab)
        self._nginx_config = self.write("nginx.conf", _NGINX)
        self.swarm_ca = self.write("swarm-ca.pem", self.pyswarm("domain", "ca"))

    def write(self, name: str, text: str) -> Path:
        """Writes a file that lasts as long as the lab."""
        path = self.directory / name
        path.write_text(text)
        return path

    def pyswarm(self, *argv: str) -> str:
        """Runs the client on the manager, and returns its output."""
        return self.lab.sh("h1", "pyswarm", *argv, timeout_s=TIMEOUT_S).stdout

    def create_service(self, name: str, host: str, *argv: str) -> None:
        """Creates a service with one task, without waiting for it. ``argv`` has its image."""
        self.pyswarm(
            "service", "create", "--detach", f"--name={name}", f"--constraint=node.hostname=={host}", *argv
        )

    def create_nginx(self, name: str, *options: str) -> None:
        """Creates a service that answers with ``BODY``. It runs this machine's nginx, as a lab pulls no images."""
        mounts = [*system_mounts(), bind_mount(self._nginx_config)]
        nginx = ("/usr/sbin/nginx", "-e", "stderr", "-c", str(self._nginx_config))
        self.create_service(name, "h2", *options, *mounts, "busybox:latest", *nginx)

    def wait_served(self, name: str, ca: Path, host: str, port: int = 443) -> None:
        """Returns as soon as nginx answers through a host, with a certificate that ``ca`` verifies."""
        curl = ("curl", "-sf", "--max-time", "5", "--noproxy", "*", "--cacert", str(ca))
        target = ("--resolve", f"{name}:{port}:{self.lab.ip(host)}", f"https://{name}:{port}/")
        deadline_s = time.monotonic() + TIMEOUT_S
        # Not `wait_until`, whose growing pauses would be part of the measured time.
        while self.outside.run(*curl, *target) != BODY:
            assert time.monotonic() < deadline_s, f"{host} does not serve {name} on port {port}"
            time.sleep(_POLL_S)

    def pids(self, program: str) -> set[int]:
        """Returns the lab's processes of a program."""
        lab = lab_of(self.lab.prefix)
        namespaces = [lab.host(number).netns for number in range(1, len(self.cluster.hosts) + 1)]
        return {pid for pid in processes.lab_processes(lab.owned, namespaces) if _program(pid) == program}

    def remove_services(self) -> None:
        """Removes all services, and waits until their containers and the proxies have ended."""
        for service in self.cluster.get("/services"):
            self.cluster.request("DELETE", f"/services/{service['ID']}")
        wait_until(lambda: not self.pids("haproxy"), TIMEOUT_S, "no proxy is left")
        wait_until(lambda: not any(map(self.cluster.containers, self.cluster.hosts)), TIMEOUT_S, "no task is left")


def _program(pid: int) -> str:
    """Returns the name of the program that a process runs, or an empty string if the process has ended."""
    try:
        name = Path(f"/proc/{pid}/comm").read_text().strip()
        if not name.startswith("ld-linux"):
            return name
        # A program of another Debian release is started through that release's loader.
        _, _, arguments = Path(f"/proc/{pid}/cmdline").read_text().partition("\0--argv0\0")
        return Path(arguments.partition("\0")[0]).name
    except OSError:
        return ""
