"""The part ``takeover`` of ``make test-long``: from a laptop, a real Docker Swarm on rented servers moves in, goes
back, and moves in again. It has PostgreSQL and Traefik besides the services of ``support/takeover_story.py``.

    takeover.py [--engine 26|28] [--hosts N] [--autolock] [--kill]

With ``--kill``, the client is killed in each step of both directions in turn, and then run again.
"""

import argparse
import os
import shlex
import shutil
import signal
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "deploy"))

from lab import programs
from support import conda_forge, debian_image, postgres
from support.docker_swarm import ENDPOINT_MODE, PUBLISH_MODE
from support.env import wait_until
from support.steps import step
from support.takeover_story import Story
from systemd.laptop import Laptop, alias, laptop_and_servers
from systemd.provider import SUDO_USER, Debian13, Server

from pyswarm.cli.provision.takeover.record import WAY_IN, Step

_INSTALL_ENGINE = """
DEBIAN_FRONTEND=noninteractive apt-get install -y -qq docker.io docker-cli apparmor python3 >/dev/null 2>&1
mkdir -p /srv/image/bin && mv /srv/busybox /srv/image/bin/ && /srv/image/bin/busybox --install /srv/image/bin
"""
_TRAEFIK = (
    "/loader /traefik --entrypoints.web.address=:80 --providers.swarm.exposedByDefault=false "
    "--providers.swarm.network=shared --providers.swarm.refreshSeconds=2"
)


class Site:
    """The laptop, the servers, and what the user does with them."""

    def __init__(self, laptop: Laptop, servers: list[Server], *, kills: bool) -> None:
        self.laptop, self.servers, self.kills = laptop, {server.name: server for server in servers}, kills
        self.first, self.last = servers[0], servers[-1]
        self.story = Story(lambda host, script: self.servers[host].sh(f"set -e\n{script}"), list(self.servers))
        self.hosts = " ".join(f"{SUDO_USER}@{alias(server)}" for server in servers)
        self.key = ""
        self.rows = 0

    def install_engine(self, server: Server, version: str) -> None:
        shutil.copy(str(shutil.which("busybox")), server.path("/srv/busybox"))
        server.sh(_INSTALL_ENGINE)
        if version != "26":
            server.sh("systemctl stop docker.socket docker containerd")
            programs.chosen(programs.ENGINE, version)
            for program in Path(__file__).parents[2].glob(".lab/packages/engine-sid/usr/*bin/*"):
                if program.is_file() and (path := server.sh(f"command -v {program.name}", check=False).strip()):
                    shutil.copy(program, server.path(path))
            server.sh("systemctl start docker")
        assert server.sh("docker version -f '{{.Server.Version}}'").startswith(version)
        # A takeover refuses hosts that have different images of one name.
        pack = "tar --sort=name --mtime=@0 --owner=0 --group=0 -C /srv/image -c ."
        server.sh(f"mkdir -m 1777 /srv/image/tmp && {pack} | docker import - busybox")

    def form_docker_swarm(self, *, autolock: bool) -> None:
        """All hosts but the last are managers. The provider's network is where Docker's default pool begins."""
        first = self.first
        first.sh(f"docker swarm init --advertise-addr {first.address} --default-addr-pool 10.99.0.0/16")
        for server in list(self.servers.values())[1:]:
            token = first.sh(
                f"docker swarm join-token -q {'worker' if server is self.last else 'manager'}"
            ).strip()
            server.sh(f"docker swarm join --token {token} {first.address}:2377")
        if autolock:
            first.sh("docker swarm update --autolock")
            self.key = first.sh("docker swarm unlock-key -q").strip()

    def start_applications(self) -> None:
        """Only one host has each image, and no constraint keeps the database there."""
        first, last = self.first, self.last
        shutil.copy(debian_image.root_file_system(), last.path("/srv/debian.tar"))
        last.sh(f"docker import /srv/debian.tar {debian_image.NAME} && rm /srv/debian.tar")
        shutil.copy(conda_forge.program("traefik"), first.path("/srv/image/traefik"))
        shutil.copy("/lib64/ld-linux-x86-64.so.2", first.path("/srv/image/loader"))
        first.sh("tar -C /srv/image -c . | docker import - traefik")
        create = f"docker service create -d --no-resolve-image --endpoint-mode {ENDPOINT_MODE} --network shared"
        mounts = "--mount source=pg,target=/data --mount type=volume,target=/wal"
        others = " ".join(name for name in self.servers if name != last.name)
        first.sh(f"""set -e
            for node in {others}; do docker node update --availability pause $node; done
            {create} --name pg {mounts} --stop-signal SIGINT \\
              {debian_image.NAME} sh -ec {shlex.quote(postgres.SERVE)}
            {create} --name traefik --constraint node.hostname=={first.name} \\
              -p mode={PUBLISH_MODE},published=80,target=80 \\
              --mount type=bind,src=/var/run/docker.sock,dst=/var/run/docker.sock,readonly traefik {_TRAEFIK}""")
        self.sql("create table orders (id serial)")
        first.sh(f"for node in {others}; do docker node update --availability active $node; done")

    def sql(self, statement: str) -> str:
        inside = "docker exec $(docker ps -q -f name=^pg.1) sh -c"
        ready = shlex.quote(f"{postgres.ENV}; pg_isready -h 127.0.0.1")
        wait_until(lambda: "accepting" in self.last.sh(f"{inside} {ready} 2>&1", check=False), 180, "pg", 1.0)
        return self.last.sh(f"{inside} " + shlex.quote(f"{postgres.ENV}; psql -Atc '{statement}'"))

    def write(self, mark: str) -> None:
        self.story.write(mark)
        self.sql("insert into orders select from generate_series(1, 100)")
        self.rows += 100

    def check(self) -> None:
        self.story.check()
        assert self.sql("select count(*) from orders") == f"{self.rows}\n"
        fetch = (
            f"import urllib.request as u; print(u.urlopen('http://{self.first.public_address}', timeout=3).read())"
        )
        command = f'venv/bin/python -c "{fetch}" 2>&1 || true'
        wait_until(lambda: "web" in self.laptop.sh(command), 60, "Traefik routes to web", 1.0)

    def run(self, command: str, killed_in: list[Step]) -> str:
        """Runs a command until it succeeds, after it was killed in each of these steps."""
        for killed in killed_in if self.kills else ():
            with self.laptop.start(f"echo '{self.key}' | {command}") as process:
                assert process.stdout is not None
                said = ""
                while f"{killed.value}\n" not in said.splitlines(keepends=True):
                    line = process.stdout.readline()
                    assert line, said
                    said += line
                # The step's first requests are under way by the time the shell has started.
                self.first.sh("true")
                os.killpg(process.pid, signal.SIGKILL)
            print(f"killed while {killed.value}", flush=True)
            if killed is Step.COPY:
                self.story.check_traffic()
        said = self.laptop.sh(command, self.key)
        print(said, flush=True)
        return said

    def take_over(self, killed_in: list[Step]) -> None:
        said = self.run(f"pyswarm swarm create --move-in --yes {self.hosts}", killed_in)
        assert "Traffic between containers is encrypted." in said
        assert "Volumes are backed up every" in said
        self.story.client = "pyswarm"
        if self.key:
            assert self.first.sh("pyswarm swarm unlock-key -q").strip() == self.key

    def undo(self) -> None:
        steps = [step for step in Step if step not in (*WAY_IN, Step.UNDONE)]
        self.run(f"pyswarm swarm move-in undo --yes {self.hosts if self.kills else ''}", steps)
        self.story.client = "docker"

    def status(self) -> str:
        """Returns the report of ``status``, whose exit code does not tell an unhealthy swarm from a failure."""
        said = self.laptop.sh("pyswarm status || true")
        print(said, flush=True)
        assert "The swarm is " in said, f"status has given no report: {said}"
        return said

    def check_dry_run(self) -> None:
        """One run names a host that is left out, a spec that would be refused, and a running job."""
        create = f"docker service create -d --no-resolve-image --endpoint-mode {ENDPOINT_MODE}"
        self.first.sh(f"{create} --name odd --constraint node.colour==red busybox true")
        self.first.sh(f"{create} --name slow --mode replicated-job --stop-grace-period 1s busybox sleep 600")
        some = self.hosts.rpartition(" ")[0]
        said = self.laptop.sh(f"pyswarm swarm create --move-in --dry-run {some}", code=1)
        print(said, flush=True)
        for text in (f"node {self.last.name} ", "service odd: invalid constraint", "job slow has not ended"):
            assert f"error: {text}" in said, said
        self.first.sh("docker service rm odd slow")
        assert not any(each.sh("ls /opt /var/lib | grep pyswarm", check=False) for each in self.servers.values())


def tell(site: Site, options: argparse.Namespace) -> None:
    """Does what a user does, and checks the results."""
    with step("Docker Swarm runs"), ThreadPoolExecutor() as pool:
        list(pool.map(lambda server: site.install_engine(server, options.engine), site.servers.values()))
        site.form_docker_swarm(autolock=options.autolock)
        site.story.set_up()
        site.start_applications()
        site.story.remember()
        site.write("docker")
    with step("a dry run names all obstacles"):
        site.check_dry_run()
    with step("swarm create --move-in"):
        site.take_over(list(WAY_IN[:-1]))
        site.check()
        said = site.status()
        assert "swarm move-in finish" in said, said
    with step("the stack is deployed again"):
        site.story.check_deploy_restarts_nothing()
        site.write("pyswarm")
    with step("swarm move-in undo"):
        site.undo()
        site.check()
        site.write("back")
    with step("swarm create --move-in, again"):
        site.take_over([])
        site.check()
    with step("swarm move-in finish"):
        site.laptop.sh("pyswarm swarm move-in finish --yes")
        # The leader may reuse its last report for a moment.
        wait_until(lambda: "move-in" not in site.status(), 30, "the notice is gone", 1.0)
        assert not any(each.sh("ls /var/lib | grep move-in", check=False) for each in site.servers.values())


if __name__ == "__main__":
    parser = argparse.ArgumentParser()
    parser.add_argument("--engine", choices=("26", "28"), default="26")
    parser.add_argument("--hosts", type=int, default=4)
    parser.add_argument("--autolock", action="store_true")
    parser.add_argument("--kill", action="store_true")
    given = parser.parse_args()
    with laptop_and_servers([Debian13] * given.hosts) as (laptop, servers):
        tell(Site(laptop, servers, kills=given.kill), given)
