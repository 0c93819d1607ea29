"""Runs ``story.js``, a program that drives a swarm with dockerode, the Docker library of Node.js.

``package.json`` pins dockerode's release, because the test is about the requests that this release sends.
"""

import shutil
import subprocess
from pathlib import Path

from support.env import require_binary

#: Only ends a hang, so it is long enough for a busy machine.
_TIMEOUT_S = 300.0


def run_story(folder: Path, socket: str) -> None:
    """Installs dockerode into ``folder``, and runs the story against the swarm on ``socket``. Fails with the
    program's output. Without Node.js the test is skipped, or fails in CI.
    """
    require_binary("node", "npm")
    for name in ("package.json", "story.js"):
        shutil.copy(Path(__file__).with_name(name), folder)
    _run(folder, "npm", "install", "--ignore-scripts", "--omit=optional", "--no-audit", "--no-fund")
    _run(folder, "node", "story.js", socket)


def _run(folder: Path, *command: str) -> None:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=_TIMEOUT_S, check=False)
    assert done.returncode == 0, f"{' '.join(command)}:\n{done.stdout}{done.stderr}"
