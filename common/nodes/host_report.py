"""Collects a host's part of the diagnostics of ``pyswarm support``: facts about its system, the output of
``pyswarm doctor``, its configuration, its logs, and the last tracebacks of pyswarm's processes.

A shell script collects them, so that they can also be had over SSH from a host of any release, and without a
daemon. Nothing is redacted here: the client does that.
"""

import os
import re
import shlex
import subprocess
import sys

from pyswarm.common.errors import Unavailable

#: How long the script may run, which is more than its own timeouts together.
TIMEOUT_S = 45.0
#: The limits for the daemon's log and for each other file. Together they are less than a node may send as one
#: answer.
_LOG_BYTES, _OTHER_BYTES = 2_000_000, 200_000
#: The limits for the end of each record of failures, and for all records together.
_RECORD_BYTES, _FAILURES_BYTES = 70_000, 320_000
_HEADING = "--- pyswarm support: "
#: The part with the records of failures, each after a line with its path. They are JSON or plain text.
FAILURES_FILE = "failures.txt"
#: The part that has a line if the records of failures exist, but cannot be read.
DENIED_FILE = "denied.txt"

_FUNCTIONS = f"""
set +e
# Keeps the end of its input, in whole lines: what is to be redacted cannot be recognized in half a line.
last() {{ {{ echo; cat; echo; }} | tail -c "$1" | sed '1d; /^$/d'; }}
# Prints the log of a process that writes it to a file. A stale pid file may name an application's process.
log_of() {{
  pid=$(cat "$run_dir/$1.pid" 2>/dev/null) && grep -qsa -e pyswarm -e etcd "/proc/$pid/cmdline" &&
    [ -f "/proc/$pid/fd/2" ] && tail -c {_LOG_BYTES} "/proc/$pid/fd/2"
}}
# Prints what the processes have recorded about their failures, and the reasons that ended processes have left.
failures() {{
  for file in "$run_dir"/failures/*.json "$run_dir"/*.failed; do
    [ -s "$file" ] && [ -r "$file" ] && echo "=== ${{file#"$run_dir"/}}" && last {_RECORD_BYTES} < "$file"
  done
}}
denied() {{
  for file in "$run_dir"/failures "$run_dir"/*.failed; do
    [ -s "$file" ] && [ ! -r "$file" ] && echo "$file"
  done
}}
export PYSWARM_HOST="unix://$run_dir/docker.sock"
"""
#: The commands for each file, and how much of the end of their output is kept. New files come first, because
#: the client of an earlier release drops what precedes the first name that it knows.
_FILES = {
    FAILURES_FILE: ("failures", _FAILURES_BYTES),
    DENIED_FILE: ("denied", 1000),
    "system.txt": (
        'uname -n; uname -srvm; grep PRETTY_NAME /etc/os-release; date -u; uptime; free -m; "$@" --version; '
        'timeout 10 "$@" info',
        _OTHER_BYTES,
    ),
    "doctor.txt": ('timeout 25 "$@" doctor', _OTHER_BYTES),
    "pyswarmd.toml": ("sed 's/#.*//' /etc/pyswarm/pyswarmd.toml 2>/dev/null", _OTHER_BYTES),
    "pyswarmd.log": (
        "log_of pyswarmd || "
        "timeout 5 journalctl --unit pyswarmd --lines 10000 --output cat --no-pager --quiet 2>/dev/null",
        _LOG_BYTES,
    ),
    "etcd.log": (f"log_of etcd || tail -c {_LOG_BYTES} /var/lib/pyswarm/etcd/etcd.log 2>/dev/null", _OTHER_BYTES),
}


def report_script(run_dir: str, *pyswarm: str) -> str:
    """Returns the shell script that prints a host's diagnostics for ``pyswarm support``. ``pyswarm`` is the
    command that runs the client on the host.
    """
    parts = (
        f"echo '{_HEADING}{name}'; {{ {commands}; }} 2>&1 | last {max_bytes}\n"
        for name, (commands, max_bytes) in _FILES.items()
    )
    return f"run_dir={shlex.quote(run_dir)}; set -- {shlex.join(pyswarm)}{_FUNCTIONS}{''.join(parts)}"


def collect_report(run_dir: str) -> bytes:
    """Runs the script that collects this host's part of ``pyswarm support``, and returns its output, which is
    partial after a timeout. Blocks. Raises Unavailable if the script cannot be started.
    """
    argv = ["sh", "-c", report_script(os.path.abspath(run_dir), sys.executable, "-P", "-m", "pyswarm.cli.main")]
    try:
        done = subprocess.run(
            argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, cwd="/", timeout=TIMEOUT_S, check=False
        )
    except subprocess.TimeoutExpired as exc:
        return exc.stdout or b""
    except OSError as exc:
        raise Unavailable(f"cannot collect the host's report: {exc.strerror}") from exc
    return done.stdout


def files_in(report: str) -> dict[str, str]:
    """Splits the output of the script that collects a host's diagnostics into the text of each file, by names such
    as ``system.txt``, without the empty files. Only the known names count, so a host cannot choose a name.
    """
    _, *parts = re.split(f"^{_HEADING}({'|'.join(map(re.escape, _FILES))})\n", report, flags=re.MULTILINE)
    return {name: text for name, text in zip(parts[::2], parts[1::2], strict=True) if text.strip()}


def hostname_in(files: dict[str, str]) -> str:
    """Returns the hostname in a host's diagnostic files for ``pyswarm support``, which is the first line of
    ``system.txt``, or "".
    """
    return files.get("system.txt", "").partition("\n")[0]
