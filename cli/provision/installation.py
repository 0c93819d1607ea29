"""Installs a release of pyswarm on a host over SSH. Each step is safe to repeat, and raises CliError if it
fails.
"""

import shlex

from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.provision.facts import CONFIG_FILE, INSTALL_LOCK, ServerFacts
from pyswarm.cli.provision.hosts import report
from pyswarm.cli.provision.metrics_token import store_token
from pyswarm.cli.provision.release import Release
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.version import VERSION

_INSTALL_LOG = "/var/log/pyswarm-install.log"
_SHOWN_LOG_LINES = 15
#: The script that starts the daemon. It restarts a running daemon only for a new configuration, as the daemon may
#: be busy with the request of an interrupted run.
_START = f"""
[ ! -e {CONFIG_FILE} ] || [ /run/pyswarm/pyswarmd.pid -nt {CONFIG_FILE} ] || systemctl restart pyswarmd
systemctl start pyswarmd
"""


def install(host: SshHost, release: Release) -> None:
    """Sends the release to the host and installs it in place of any other, which restarts the daemon."""

    def show_progress(line: str) -> None:
        if line.startswith(("installing ", "turning on ")):
            report(host, line)

    report(host, f"sending pyswarm {VERSION}")
    # With tee -p, a lost connection does not end the script between two of its steps.
    command = (
        f"bash install.sh --with-packages --upgrade --no-doctor {shlex.quote(release.wheel_name)} 2>&1"
        f" | tee -p {_INSTALL_LOG}"
    )
    script = f"flock --close {INSTALL_LOCK} bash -o pipefail -c {shlex.quote(command)}"
    files = {"install.sh": release.installer, release.wheel_name: release.wheel}
    code, lines = host.run(script, files, show_progress)
    if code:
        for line in lines[-_SHOWN_LOG_LINES:]:
            report(host, f"  {line}")
        raise CliError(f"the installation failed: {_INSTALL_LOG} there has its whole output")


def prepare(host: SshHost, facts: ServerFacts, release: Release, metrics_token: str) -> None:
    """Makes a host ready to join a swarm: stores the token that protects its Prometheus metrics, if there is one,
    and installs this release of pyswarm, or starts the daemon if the host has the release already.
    """
    store_token(host, facts, metrics_token)
    if facts.has(release.checksum):
        report(host, f"pyswarm {VERSION} is installed already")
        host.check(_START)
    else:
        install(host, release)
