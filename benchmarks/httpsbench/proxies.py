"""Three proxies in front of one nginx, all with the same certificate."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from support.conda_forge import program
from support.own_certificates import own_certificate

from httpsbench.rig import Rig, bind_mount, system_mounts

NAME = "web.test"
_HAPROXY_PORT, _TRAEFIK_PORT, _NGINX_PORT = 8443, 9443, 8080
_NETWORK = "web"
#: What a user would write for one service. It reaches the task through a published port, and logs nothing.
_HAPROXY = """\
defaults
  mode http
  timeout connect 5s
  timeout client 60s
  timeout server 60s

frontend web
  bind :{port} ssl crt {pem} alpn h2,http/1.1
  option forwardfor
  http-request set-header X-Forwarded-Proto https
  use_backend web if {{ req.hdr(host),field(1,:) -i {name} }}

backend web
  server web {server}
"""


@dataclass(frozen=True)
class Proxy:
    """A proxy to measure: the port of h1 on which it listens, and the processes whose processor time counts for
    it.
    """

    port: int
    pids: set[int]


@contextmanager
def three_proxies(rig: Rig) -> Iterator[dict[str, Proxy]]:
    """Starts pyswarm's proxy, a hand-configured haproxy and Traefik, and yields them by name once all serve
    ``NAME``.
    """
    pem = rig.write("web.pem", own_certificate(NAME).decode())
    rig.pyswarm("secret", "create", "web_tls", str(pem))
    rig.pyswarm("network", "create", "--driver=overlay", _NETWORK)
    rig.create_nginx(
        "web",
        f"--network={_NETWORK}",
        f"--domain={NAME}",
        "--domain-certificate=web_tls",
        f"--publish={_NGINX_PORT}:80",
        "--label=traefik.enable=true",
        f"--label=traefik.http.routers.web.rule=Host(`{NAME}`)",
        "--label=traefik.http.routers.web.tls=true",
        "--label=traefik.http.services.web.loadbalancer.server.port=80",
    )
    for host in rig.cluster.hosts:
        rig.wait_served(NAME, pem, host)
    ours = rig.pids("haproxy")
    _create_traefik(rig, pem)
    server = f"{rig.lab.ip('h1')}:{_NGINX_PORT}"
    config = rig.write("haproxy.cfg", _HAPROXY.format(port=_HAPROXY_PORT, pem=pem, name=NAME, server=server))
    with rig.lab.popen("h1", "haproxy", "-f", str(config)) as haproxy:
        try:
            for port in (_HAPROXY_PORT, _TRAEFIK_PORT):
                rig.wait_served(NAME, pem, "h1", port)
            yield {
                # pyswarmd counts the requests.
                "pyswarm": Proxy(443, {*ours, rig.cluster.processes("h1")["pyswarmd"]}),
                "haproxy": Proxy(_HAPROXY_PORT, {haproxy.pid}),
                "traefik": Proxy(_TRAEFIK_PORT, rig.pids("traefik")),
            }
        finally:
            haproxy.kill()


def _create_traefik(rig: Rig, pem: Path) -> None:
    """Creates a Traefik service on h1 in its fastest setup: a port in host mode, and connections to the task that
    are kept open.
    """
    traefik = program("traefik")
    certificates = rig.write("traefik.yml", f"tls: {{certificates: [{{certFile: {pem}, keyFile: {pem}}}]}}\n")
    rig.create_service(
        "traefik",
        "h1",
        f"--network={_NETWORK}",
        f"--publish=mode=host,published={_TRAEFIK_PORT},target=443",
        *system_mounts(),
        *map(bind_mount, (traefik, pem, certificates, "/var/run/docker.sock")),
        "busybox:latest",
        str(traefik),
        "--global.checknewversion=false",
        "--entrypoints.https.address=:443",
        "--providers.swarm.exposedbydefault=false",
        f"--providers.swarm.network={_NETWORK}",
        f"--providers.file.filename={certificates}",
    )
