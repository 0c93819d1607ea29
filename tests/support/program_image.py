"""Builds an image of this machine's programs, in place of a public image that a lab cannot pull."""

import re
import shutil
import subprocess
import tempfile
from pathlib import Path

from support.env import require_binary
from support.lab import Lab


def build_program_image(lab: Lab, host: str, tag: str, *programs: str) -> None:
    """Gives a host an image of busybox that also has these programs in ``/bin``, and their libraries."""
    require_binary(*programs)
    with tempfile.TemporaryDirectory() as folder:
        context = Path(folder)
        for name in programs:
            program = str(shutil.which(name))
            # ldd fails for a program without libraries.
            listed = subprocess.run(["ldd", program], capture_output=True, text=True, check=False).stdout
            files = {f"bin/{name}": program} | {path.lstrip("/"): path for path in re.findall(r"/\S+", listed)}
            for target, source in files.items():
                (context / target).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy(source, context / target)
        (context / "Dockerfile").write_text("FROM busybox\nCOPY . /\n")
        docker = ("env", "DOCKER_BUILDKIT=0", "docker", f"--host=unix://{lab.engine(host)}")
        lab.sh(host, *docker, "build", f"--tag={tag}", folder)
