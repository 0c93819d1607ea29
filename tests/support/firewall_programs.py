"""Debian's ufw and fail2ban on a host of a lab. Their files are below the host's own ``/srv``, and their commands
in ``/srv/bin``, so that they touch nothing of the machine.
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from lab import programs

from support.env import wait_until
from support.lab import Lab

_LAUNCHER = '#!/bin/sh\nPYTHONPATH={root}/usr/lib/python3/dist-packages exec /usr/bin/python3 -B {command} "$@"\n'
_FAIL2BAN_SETTINGS = """[Definition]
socket = /srv/fail2ban.sock
pidfile = /srv/fail2ban.pid
logtarget = /srv/fail2ban.log
dbfile = :memory:
allowipv6 = no
"""


def run(lab: Lab, host: str, script: str, *, check: bool = True) -> str:
    """Runs a script on a host where ``ufw`` and ``fail2ban-client`` are commands, and returns its output."""
    return lab.sh(host, "sh", "-ec", f"PATH=/srv/bin:$PATH\n{script}", check=check).stdout


def _write_launcher(srv: Path, name: str, root: Path | str, command: str) -> None:
    (srv / "bin").mkdir(exist_ok=True)
    (srv / "bin" / name).write_text(_LAUNCHER.format(root=root, command=command))
    (srv / "bin" / name).chmod(0o755)


def install_ufw(lab: Lab, host: str) -> Path:
    """Installs ufw without enabling it. Returns the path under which the machine sees its ``after.rules``."""
    srv = lab.srv(host)
    shutil.copytree(programs.native(programs.UFW), srv, symlinks=True, dirs_exist_ok=True)
    shared, settings = srv / "usr/share/ufw", srv / "etc/ufw"
    for file in (shared / "ufw.conf", *shared.glob("iptables/*.rules")):
        shutil.copy(file, settings)
    # ufw would read these settings of the kernel from the machine's /etc.
    with (srv / "etc/default/ufw").open("a") as defaults:
        defaults.write("IPT_SYSCTL=\n")
    _write_launcher(srv, "ufw", "/srv", "/srv/usr/sbin/ufw --rootdir=/srv --datadir=/srv")
    return settings / "after.rules"


@contextmanager
def fail2ban(lab: Lab, host: str, jails: str) -> Iterator[Path]:
    """Runs fail2ban with ``jails`` as its ``jail.local``, and yields the path under which the machine sees that
    file.
    """
    srv, root = lab.srv(host), programs.native(programs.FAIL2BAN)
    settings = srv / "etc/fail2ban"
    shutil.copytree(root / "etc/fail2ban", settings, ignore=shutil.ignore_patterns("defaults-debian.conf"))
    (settings / "fail2ban.local").write_text(_FAIL2BAN_SETTINGS)
    (srv / "fail2ban.log").touch()  # a jail may read it
    (settings / "jail.local").write_text(jails)
    _write_launcher(srv, "fail2ban-client", root, f"{root}/usr/bin/fail2ban-client -c /srv/etc/fail2ban")
    with lab.popen(host, "/srv/bin/fail2ban-client", "-f", "start") as server:

        def is_ready() -> bool:
            assert server.poll() is None, server.communicate()[0]
            return "Jail list" in run(lab, host, "fail2ban-client status", check=False)

        try:
            wait_until(is_ready, 60, "fail2ban has started", 1.0)
            yield settings / "jail.local"
        finally:
            run(lab, host, "fail2ban-client stop", check=False)
            server.kill()
