"""From a laptop, a real Docker Swarm on rented servers moves in, and goes back. It has PostgreSQL and Traefik
besides the services of ``support/takeover_story.py``.
"""

import os
import shlex
import shutil
import signal
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor

import pytest
from lab import programs
from support import conda_forge, debian_image, postgres
from support.docker_swarm import ENDPOINT_MODE, PUBLISH_MODE
from support.env import wait_until
from support.takeover_story import Story
from systemd.hosts import DEBIAN_13, FRESH_DEBIAN_13
from systemd.laptop import Laptop, alias, laptop_and_servers
from systemd.provider import SUDO_USER, Server

from pyswarm.cli.provision.takeover.record import WAY_IN, Step

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

_INSTALL_ENGINE = "DEBIAN_FRONTEND=noninteractive apt-get install -y -qq docker.io docker-cli apparmor python3"
_TRAEFIK = (
    "/loader /traefik --entrypoints.web.address=:80 --providers.swarm.exposedByDefault=false "
    "--providers.swarm.network=shared --providers.swarm.refreshSeconds=2"
)


class Site:
    """The laptop, the servers, and what the user does with them."""

    def __init__(self, laptop: Laptop, servers: list[Server]) -> None:
        self.laptop, self.servers = laptop, {server.name: server for server in servers}
        self.first, self.last = servers[0], servers[-1]
        self.story = Story(lambda host, script: self.servers[host].sh(f"set -e\n{script}"), list(self.servers))
        self.hosts = " ".join(f"{SUDO_USER}@{alias(server)}" for server in servers)
        self.key = ""
        self.rows = 0

    def set_up(self, engine: str, *, autolock: bool) -> None:
        """Starts a Docker Swarm with that version of the engine, and its applications with their first data."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda server: self.prepare_engine(server, engine), self.servers.values()))
        self.form_docker_swarm(autolock=autolock)
        self.story.set_up()
        self.start_applications()
        self.story.remember()
        self.write("docker")

    def prepare_engine(self, server: Server, version: str) -> None:
        """Replaces the engine of Debian 13 unless it has that version, and imports the services' image."""
        if version != "26":
            server.sh("systemctl stop docker.socket docker containerd")
            (unpacked,) = programs.chosen(programs.ENGINE, version)
            assert unpacked is not None
            for program in unpacked.glob("usr/*bin/*"):
                if program.is_file() and (path := server.sh(f"command -v {program.name}", check=False).strip()):
                    shutil.copy(program, server.path(path))
            server.sh("systemctl start docker")
        assert server.sh("docker version -f '{{.Server.Version}}'").startswith(version)
        server.import_busybox()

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
        if self.key:
            assert self.story.ask("swarm unlock-key -q").strip() == self.key
        assert self.sql("select count(*) from orders") == f"{self.rows}\n"
        fetch = (
            f"import urllib.request as u; print(u.urlopen('http://{self.first.public_address}', timeout=3).read())"
        )
        command = f'venv/bin/python -c "{fetch}" 2>&1 || true'
        wait_until(lambda: "web" in self.laptop.sh(command), 60, "Traefik routes to web", 1.0)

    def run(self, command: str, killed_in: Sequence[Step]) -> str:
        """Runs a command until it succeeds, after it was killed in each of these steps."""
        for killed in killed_in:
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
        return self.laptop.sh(command, self.key)

    def take_over(self, killed_in: Sequence[Step] = ()) -> None:
        said = self.run(f"pyswarm swarm create --move-in --yes {self.hosts}", killed_in)
        assert "Traffic between containers is encrypted." in said
        assert "Volumes are backed up every" in said
        self.story.client = "pyswarm"
        self.check()

    def undo(self, killed_in: Sequence[Step] = ()) -> None:
        """Goes back to Docker Swarm. Only after an interruption does the command need the hosts' names."""
        self.run(f"pyswarm swarm move-in undo --yes {self.hosts if killed_in else ''}", killed_in)
        self.story.client = "docker"
        self.check()

    def work_in_pyswarm(self) -> None:
        """Finds the notice of the unfinished move, deploys the stack again, and writes data."""
        assert "swarm move-in finish" in self.status()
        self.story.check_deploy_restarts_nothing()
        self.write("pyswarm")

    def status(self) -> str:
        """Returns the report of ``status``, whose exit code does not tell an unhealthy swarm from a failure."""
        said = self.laptop.sh("pyswarm status || true")
        assert "The swarm is " in said, f"status has given no report: {said}"
        return said

    def check_dry_run(self) -> None:
        """One run names a host that is left out, a spec that would be refused, and a running job."""
        create = f"docker service create -d --no-resolve-image --endpoint-mode {ENDPOINT_MODE}"
        self.first.sh(f"{create} --name odd --constraint node.colour==red busybox true")
        self.first.sh(f"{create} --name slow --mode replicated-job --stop-grace-period 1s busybox sleep 600")
        some = self.hosts.rpartition(" ")[0]
        said = self.laptop.sh(f"pyswarm swarm create --move-in --dry-run {some}", code=1)
        for text in (f"node {self.last.name} ", "service odd: invalid constraint", "job slow has not ended"):
            assert f"error: {text}" in said, said
        self.first.sh("docker service rm odd slow")
        assert not any(each.sh("ls /opt /var/lib | grep pyswarm", check=False) for each in self.servers.values())


@pytest.fixture
def site(request: pytest.FixtureRequest) -> Iterator[Site]:
    """Four servers, whose systems are the parameter."""
    with laptop_and_servers(request.param) as (laptop, servers):
        yield Site(laptop, servers)


@pytest.mark.parametrize("site", [(FRESH_DEBIAN_13, *[DEBIAN_13] * 3)], indirect=True, ids=["engine-26"])
def test_a_client_that_is_killed_in_each_step_moves_in_goes_back_and_moves_in_for_good(site: Site) -> None:
    # This server has only an engine, so the move installs Debian's packages beside a running Docker Swarm.
    site.first.sh(_INSTALL_ENGINE)
    site.set_up("26", autolock=False)
    site.check_dry_run()
    site.take_over(killed_in=WAY_IN[:-1])
    site.work_in_pyswarm()
    site.undo(killed_in=[step for step in Step if step not in (*WAY_IN, Step.UNDONE)])
    site.write("back")
    site.take_over()

    site.laptop.sh("pyswarm swarm move-in finish --yes")
    # The leader may reuse its last report for a moment.
    wait_until(lambda: "move-in" not in site.status(), 30, "the notice is gone", 1.0)
    assert not any(server.sh("ls /var/lib | grep move-in", check=False) for server in site.servers.values())


@pytest.mark.parametrize("site", [[DEBIAN_13] * 4], indirect=True, ids=["engine-28"])
def test_a_locked_swarm_moves_in_and_goes_back_with_its_unlock_key(site: Site) -> None:
    site.set_up("28", autolock=True)
    site.take_over()
    site.work_in_pyswarm()
    site.undo()
