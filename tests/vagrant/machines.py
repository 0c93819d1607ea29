"""Vagrant, and the emulated machines that it starts from a copy of this clone."""

import os
import shlex
import shutil
import subprocess
import time
from pathlib import Path

from systemd.hosts import NOT_CLONED, ROOT, run
from systemd.wheels import fetch_wheels

HERE = Path(__file__).resolve().parent
#: The beginnings of the variables with which the caller has set up a lab or a libvirt of their own.
_NOT_INHERITED = ("PYSWARM_", "VAGRANT_", "LIBVIRT_")
#: The Python of the box's Debian.
_PYTHON_VERSION = "3.13"
#: The speed of the machines' clocks. At full speed, work on an emulated processor would run into timeouts.
_CLOCK_PERCENT = 25
#: Starts qemu with a slow clock, which shows the same time as the clocks of the machines that started earlier.
_SLOW_QEMU = """#!/bin/sh
now_s=$(({start_s} + ($(date +%s) - {start_s}) * {percent} / 100))
export TZ=UTC
export FAKETIME="@$(date -d @$now_s '+%F %T') x{rate}"
LD_PRELOAD='/usr/$LIB/faketime/libfaketimeMT.so.1' exec qemu-system-x86_64 "$@"
"""


class Vagrant:
    """The command ``vagrant``, with a clone and a home of its own in a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.clone = folder / "clone"
        self._home = folder / "home"

    def prepare(self) -> None:
        """Fills the folder, from this clone and the box of ``make box``. This downloads packages."""
        shutil.copytree(ROOT, self.clone, ignore=NOT_CLONED)
        wheels = self.folder / "wheels"
        fetch_wheels(wheels, _PYTHON_VERSION)
        run(str(HERE / "prepare-box.sh"), str(ROOT / ".lab/box/libvirt.box"), str(self.clone), str(wheels))
        self._home.mkdir()
        shutil.copy(HERE / "Vagrantfile", self._home)
        emulator = self._home / "slow-qemu"
        emulator.write_text(
            _SLOW_QEMU.format(start_s=int(time.time()), percent=_CLOCK_PERCENT, rate=_CLOCK_PERCENT / 100)
        )
        emulator.chmod(0o755)

    def run(self, *arguments: str, **variables: str) -> str:
        """Runs ``vagrant`` in the lab's folder, and shows and returns its output."""
        environment = {name: value for name, value in os.environ.items() if not name.startswith(_NOT_INHERITED)}
        environment |= {
            "VAGRANT_HOME": str(self._home),
            "VAGRANT_DEFAULT_PROVIDER": "libvirt",
            "VAGRANT_CHECKPOINT_DISABLE": "1",
            **variables,
        }
        output = ""
        with subprocess.Popen(
            ["vagrant", *arguments],
            cwd=self.clone / "vagrant",
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            assert process.stdout
            for line in process.stdout:
                # The upload of the box prints thousands of lines of progress.
                if line.replace("\x1b[K", "").strip() and "Progress: " not in line:
                    print(line, end="", flush=True)
                    output += line
        if process.returncode:
            raise subprocess.CalledProcessError(process.returncode, process.args, output)
        return output


class VagrantMachine:
    """A machine of the lab. Its commands share one SSH connection, because a login is slow under emulation."""

    limit_s = 900.0

    def __init__(self, vagrant: Vagrant, name: str, address: str) -> None:
        self.name = name
        self.address = address
        key = vagrant.clone / f"vagrant/.vagrant/machines/{name}/libvirt/private_key"
        self._ssh = ["ssh", "-F", "none", "-i", str(key), "-oBatchMode=yes", "-oLogLevel=error"]
        self._ssh += ["-oStrictHostKeyChecking=accept-new", f"-oUserKnownHostsFile={vagrant.folder}/known_hosts"]
        self._ssh += ["-oControlMaster=auto", "-oControlPersist=yes", f"-oControlPath=/run/{name}.ssh"]
        self._ssh.append(f"vagrant@{address}")

    def sh(self, command: str, check: bool = True) -> str:
        """Returns what a command prints when root runs it on the machine."""
        return run("timeout", str(self.limit_s), *self._ssh, f"sudo sh -c {shlex.quote(command)}", check=check)

    def log_out(self) -> None:
        """Closes the shared connection, which would not notice a reboot."""
        run(*self._ssh, "-O", "exit")
