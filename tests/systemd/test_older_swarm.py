"""A swarm of release 0.9 is refused unchanged, and reaches this release by the commands that the refusal gives. No
container restarts, and no request fails. The swarm has a manager and two workers.
"""

import re
import shutil
import sys
from collections.abc import Iterator

import pytest
from support.env import require_binary, wait_until
from support.requester import Requester
from systemd.hosts import CACHE, DEBIAN_12, NOT_CLONED, ROOT, make_once, run
from systemd.laptop import Laptop, alias, laptop_and_servers
from systemd.provider import INTERNET, SUDO_USER, Server
from systemd.wheels import fetch_wheels
from upgrade.releases import RELEASES

from pyswarm.common.compatibility.previous_release import releases_after
from pyswarm.common.version import VERSION

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

OLDER = RELEASES["0.9"]
#: The releases through which the refusal leads.
BETWEEN = [RELEASES[version] for version in releases_after(OLDER.version)]
#: What all these releases need, on the servers and on the laptop.
WHEELS = CACHE / "wheels-of-releases"
PYTHON_VERSIONS = sorted({"3.11", f"{sys.version_info.major}.{sys.version_info.minor}"})
#: pipx replaces the laptop's client, and reaches no index.
PIPX_SETTINGS = f"export PIPX_BIN_DIR=$HOME/bin PIP_NO_INDEX=1 PIP_FIND_LINKS={WHEELS} PIP_NO_COMPILE=0"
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

    def create(self) -> None:
        """Creates the swarm and its services with the older client."""
        for server in self.servers:
            shutil.copytree(WHEELS, server.path("/srv/wheels"), dirs_exist_ok=True)
            server.import_busybox()
        self.laptop.sh(f"{OLDER.program('pyswarm')} swarm create --managers 1 {' '.join(self.hosts)}")
        self.laptop.sh(f"pyswarm={OLDER.program('pyswarm')}\n{DEPLOY}")
        shutil.copytree(ROOT, self.servers[0].path("/root/new"), ignore=NOT_CLONED)

    def on_each(self, script: str) -> list[str]:
        """Returns what a script prints on each server."""
        return [server.sh(script) for server in self.servers]

    def refusal(self, command: str) -> str:
        """Returns the output of a command on the laptop, which has to fail without changing a host."""
        before = self.on_each(INSTALLATION)
        said = self.laptop.sh(command, code=1)
        assert "nothing was changed" in said, said
        assert self.on_each(INSTALLATION) == before
        return said

    def refusal_of_script(self) -> str:
        """Returns the refusal of this release's install script on the first host."""
        return self.refusal(f"ssh {self.hosts[0]} sudo /root/new/deploy/install.sh --with-packages --upgrade")

    def upgrade_first_by_hand(self) -> None:
        """Runs the install script of the release after the swarm's on the first host."""
        shutil.copytree(BETWEEN[0].directory, self.servers[0].path("/root/next"), ignore=NOT_CLONED)
        self.servers[0].sh("/root/next/deploy/install.sh --upgrade --no-doctor 2>&1")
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
        for release in (OLDER, *BETWEEN):
            fetch_wheels(WHEELS, python_version, release.directory)
    # pipx installs these for itself.
    run(sys.executable, "-m", "pip", "download", "-q", "--dest", str(WHEELS), "pip", "wheel")


@pytest.fixture
def story() -> Iterator[Story]:
    require_binary("git", "pipx")
    with laptop_and_servers([DEBIAN_12] * 3) as (laptop, servers):
        for release in (OLDER, *BETWEEN):
            release.install()
        make_once(WHEELS, fetch_all_wheels, *(release.commit for release in (OLDER, *BETWEEN)), *PYTHON_VERSIONS)
        yield Story(laptop, servers)


def test_the_commands_of_the_refusal_upgrade_an_older_swarm_through_each_release(story: Story) -> None:
    laptop = story.laptop
    story.clone()
    story.create()
    containers = story.on_each(CONTAINERS)
    with Requester(f"/run/netns/{INTERNET}", story.servers[1].public_address, 8080, dense=1) as requester:
        assert f"h3 runs pyswarm {OLDER.version}" in story.refusal("pyswarm swarm upgrade")
        assert f"h1 runs pyswarm {OLDER.version}" in story.refusal_of_script()

        # The first host is still refused, because of the other hosts.
        story.upgrade_first_by_hand()
        assert f"h2 runs pyswarm {OLDER.version}" in story.refusal_of_script()
        commands = re.findall("'(git .*?)'", story.refusal(f"pyswarm swarm upgrade {story.hosts[0]}"))

        for command, version in zip(commands, [*(release.version for release in BETWEEN), VERSION], strict=True):
            laptop.sh(f"{PIPX_SETTINGS}; cd clone; {command}")
            story.check_release(version)

    assert requester.tally.good
    assert not requester.tally.failed, requester.tally
    assert laptop.sh("pyswarm service exec db cat /data/rows /run/secrets/word") == "row\nsecret\n"
    laptop.sh("pyswarm network check")
    assert story.on_each(CONTAINERS) == containers
    laptop.sh("pyswarm service update -q --no-resolve-image --force web")
