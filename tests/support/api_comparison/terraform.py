"""Applies ``main.tf`` to a swarm with Terraform's Docker provider, and tells what Terraform would then change."""

import json
import shutil
import subprocess
from pathlib import Path

from support import conda_forge

#: Only ends a hang, so it is long enough for a busy machine.
_TIMEOUT_S = 300.0
#: The provider waits two seconds before it reads a resource, so all resources are read at the same time.
_PARALLELISM = "-parallelism=30"


class Terraform:
    """Runs Terraform in ``folder``, against the swarm on ``socket``. It contacts nothing else."""

    def __init__(self, folder: Path, socket: str) -> None:
        self._program = conda_forge.program("terraform")
        mirror = conda_forge.prefix("terraform-provider-docker") / "plugins"
        self._folder = folder
        folder.mkdir(exist_ok=True)
        shutil.copy(Path(__file__).with_name("main.tf"), folder)
        settings = folder / "terraformrc"
        settings.write_text(
            f"provider_installation {{\n  filesystem_mirror {{ path = {json.dumps(str(mirror))} }}\n}}\n"
        )
        self._environment = {
            "HOME": str(folder),
            "TF_CLI_CONFIG_FILE": str(settings),
            "CHECKPOINT_DISABLE": "1",
            "DOCKER_HOST": f"unix://{socket}",
        }

    def apply(self) -> None:
        """Creates the resources."""
        self._run("init")
        self._run("apply", "-auto-approve", _PARALLELISM)

    def plan(self) -> dict[str, dict[str, object]]:
        """Returns the change that Terraform plans for each resource, by the resource's address. A change has the
        keys ``actions``, ``before`` and ``after``.
        """
        self._run("plan", "-out=plan", _PARALLELISM)
        planned = json.loads(self._run("show", "-json", "plan"))["resource_changes"]
        return {resource["address"]: resource["change"] for resource in planned}

    def _run(self, verb: str, *arguments: str) -> str:
        done = subprocess.run(
            [self._program, verb, "-no-color", *arguments],
            cwd=self._folder,
            env=self._environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=_TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, f"terraform {verb}:\n{done.stdout}{done.stderr}"
        return done.stdout
