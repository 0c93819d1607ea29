"""``older_swarm.py [MANAGERS]``: a swarm of release 0.5 is refused unchanged, and reaches this release by the
commands that the refusal gives. No container restarts, and no request fails.

``make test-upgrade`` runs this too. The swarm has three hosts, of which one is a manager by default.
"""

import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

from support.env import wait_until  # noqa: E402
from support.requester import Requester  # noqa: E402
from support.steps import step  # noqa: E402
from systemd.hosts import NOT_CLONED, PREFIX, make_once, run  # noqa: E402
from systemd.laptop import Laptop, alias, laptop_and_servers  # noqa: E402
from systemd.provider import INTERNET, SUDO_USER, Debian12, Server  # noqa: E402
from systemd.wheels import fetch_wheels, fetch_wheels_of_release  # noqa: E402
from upgrade.releases import PREVIOUS, RELEASES  # noqa: E402

from pyswarm.common.version import VERSION  # noqa: E402

OLDER = RELEASES["0.5"]
#: What the three releases need, on the servers and on the laptop.
WHEELS = Path(f"/var/tmp/{PREFIX}ssh-hosts/releases")
PYTHON_VERSIONS = sorted({"3.11", f"{sys.version_info.major}.{sys.version_info.minor}"})
#: pipx replaces the laptop's client, and reaches no index.
PIPX_SETTINGS = f"export PIPX_BIN_DIR=$HOME/bin PIP_NO_INDEX=1 PIP_FIND_LINKS={WHEELS} PIP_NO_COMPILE=0"
CONFIG_FILE = "/etc/pyswarm/pyswarmd.toml"
IMPORT_BUSYBOX = """
mkdir -p /root/image/bin && cd /root/image && mv ../busybox bin/ && chroot . /bin/busybox --install -s /bin
tar -c . | docker import - busybox
"""
DEPLOY = """
$pyswarm network create -d overlay inner
echo secret | $pyswarm secret create word -
create="$pyswarm service create -q --no-resolve-image --network inner --secret word --stop-grace-period 1s"
$create --name web --mode global -p 8080:80 busybox sh -c 'mkdir /www; hostname >/www/index.html; httpd -f -h /www'
$create --name db --mount source=rows,target=/data busybox sh -c 'echo row >>/data/rows; exec sleep 99999'
"""
#: Prints what an installation or a restart of the daemon would change.
INSTALLATION = """
systemctl show -p MainPID pyswarmd
ls -l --full-time /opt/pyswarm /etc/pyswarm /etc/systemd/system /var/lib/dpkg/status
"""
#: Prints the tasks' containers with the times of their starts.
CONTAINERS = """
docker inspect -f '{{.Name}} {{.Id}} {{.State.StartedAt}} {{.State.Status}}' \
  $(docker ps -aq --filter label=com.docker.swarm.service.name) | sort
"""


class Story:
    """What the owner of the older swarm does."""

    def __init__(self, laptop: Laptop, servers: list[Server]) -> None:
        self.laptop = laptop
        self.servers = servers
        self.hosts = [f"{SUDO_USER}@{alias(server)}" for server in servers]

    def create(self, managers: int) -> None:
        """Creates the swarm and its services with the older client. One host has a setting's former name."""
        for server in self.servers:
            shutil.copytree(WHEELS, server.path("/srv/wheels"), dirs_exist_ok=True)
        self.servers[-1].sh(f"mkdir /etc/pyswarm && echo engine-patience = 60 >{CONFIG_FILE}")
        self.laptop.sh(f"{OLDER.program('pyswarm')} swarm create --managers {managers} {' '.join(self.hosts)}")
        for server in self.servers:
            shutil.copy(shutil.which("busybox") or "busybox", server.path("/root/busybox"))
            server.sh(IMPORT_BUSYBOX)
        self.laptop.sh(f"pyswarm={OLDER.program('pyswarm')}\n{DEPLOY}")
        shutil.copytree(ROOT, self.servers[0].path("/root/new"), ignore=NOT_CLONED)

    def on_each(self, script: str) -> list[str]:
        """Returns what a script prints on each server."""
        return [server.sh(script) for server in self.servers]

    def refusal(self, command: str) -> str:
        """Returns the output of a command on the laptop, which has to fail without changing a host."""
        before = self.on_each(INSTALLATION)
        said = self.laptop.sh(command, code=1)
        print(said, flush=True)
        assert "nothing was changed" in said, said
        assert self.on_each(INSTALLATION) == before
        return said

    def refusal_of_script(self) -> str:
        """Returns the refusal of this release's install script on the first host."""
        return self.refusal(f"ssh {self.hosts[0]} sudo /root/new/deploy/install.sh --with-packages --upgrade")

    def upgrade_first_by_hand(self) -> None:
        """Runs the previous release's install script on the first host."""
        shutil.copytree(PREVIOUS.directory, self.servers[0].path("/root/previous"), ignore=NOT_CLONED)
        self.servers[0].sh("/root/previous/deploy/install.sh --upgrade --no-doctor 2>&1")
        states = "pyswarm node ls --format '{{.Status}}' || true"
        wait_until(lambda: self.laptop.sh(states).split() == ["Ready"] * 3, Server.limit_s, "all nodes are ready")

    def clone(self) -> None:
        """Gives the laptop a clone, whose branch has this checkout's files."""
        clone = self.laptop.home / "clone"
        run("git", "clone", "-q", "--shared", "--no-checkout", str(ROOT), str(clone))
        shutil.copytree(ROOT, clone, ignore=NOT_CLONED, dirs_exist_ok=True)
        self.laptop.sh("cd clone; git add -A; git -c user.name=test -c user.email=test@example.org commit -qm new")

    def check_release(self, release: str) -> None:
        """Asserts that every host's daemon runs the release."""
        for version in self.on_each("pyswarm version -f '{{json .Server}}'"):
            assert f'"{release}' in version, version


def fetch_all_wheels() -> None:
    """Fills ``WHEELS``."""
    for python_version in PYTHON_VERSIONS:
        fetch_wheels(WHEELS, python_version)
        for release in (OLDER, PREVIOUS):
            fetch_wheels_of_release(WHEELS, python_version, release.directory)
    # pipx installs these for itself.
    run(sys.executable, "-m", "pip", "download", "-q", "--dest", str(WHEELS), "pip", "wheel")


def upgrade(story: Story) -> None:
    """Leads the swarm to this release, as the refusals say."""
    with step("swarm upgrade and the install script refuse the swarm"):
        assert f"h3 runs pyswarm {OLDER.version}" in story.refusal("pyswarm swarm upgrade")
        assert f"h1 runs pyswarm {OLDER.version}" in story.refusal_of_script()
    with step(f"h1 gets {PREVIOUS.version} by hand, and is still refused because of the other hosts"):
        story.upgrade_first_by_hand()
        assert f"h2 runs pyswarm {OLDER.version}" in story.refusal_of_script()
        said = story.refusal(f"pyswarm swarm upgrade {story.hosts[0]}")
    to_previous, to_this = (f"{PIPX_SETTINGS}; cd clone; {line}" for line in re.findall("'(git .*?)'", said))
    with step(f"the refusal's first command leads to {PREVIOUS.version}"):
        print(story.laptop.sh(to_previous), flush=True)
        story.check_release(PREVIOUS.version)
    with step("its second command names the setting that has to be renamed"):
        assert "now called engine-timeout" in story.refusal(to_this)
        story.servers[-1].sh(f"sed -i s/engine-patience/engine-timeout/ {CONFIG_FILE}")
    with step(f"the swarm is upgraded to {VERSION}"):
        print(story.laptop.sh("pyswarm swarm upgrade"), flush=True)
        story.check_release(VERSION)


def main(managers: int) -> None:
    """Tells the story on new servers."""
    OLDER.install()
    PREVIOUS.install()
    make_once(WHEELS, fetch_all_wheels, OLDER.commit, PREVIOUS.commit, *PYTHON_VERSIONS)
    with laptop_and_servers([Debian12] * 3) as (laptop, servers):
        story = Story(laptop, servers)
        story.clone()
        with step(f"release {OLDER.version} creates a swarm with services"):
            story.create(managers)
        containers = story.on_each(CONTAINERS)
        with Requester(f"/run/netns/{INTERNET}", servers[1].public_address, 8080, dense=1) as requester:
            upgrade(story)
        with step("the data is there, new tasks start, and no container has restarted"):
            print(f"    to a published port: {requester.tally}")
            assert laptop.sh("pyswarm service exec db cat /data/rows /run/secrets/word") == "row\nsecret\n"
            laptop.sh("pyswarm network check")
            assert story.on_each(CONTAINERS) == containers
            laptop.sh("pyswarm service update -q --no-resolve-image --force web")
            assert not requester.tally.failed


if __name__ == "__main__":
    main(int(sys.argv[1]) if len(sys.argv) > 1 else 1)
