"""What a process imports stays in its memory, and delays its start."""

import subprocess
import sys

import pytest

#: Runs an entry point up to its help text, and lists the modules.
_LIST_MODULES = """
import contextlib, io, runpy, sys
with contextlib.suppress(SystemExit), contextlib.redirect_stdout(io.StringIO()):
    runpy.run_module(sys.argv.pop(1), run_name="__main__")
print(*sys.modules)
"""
_FOR_SOME_FEATURES = ("acme", "minio", "requests", "urllib3", "scapy", "yaml", "rich", "click")
_NOT_IMPORTED = {
    "daemon": (
        *("pysyncobj", "pyroute2.ndb", "pyroute2.ethtool", "pyswarm.gateway.app", "pyswarm.cli"),
        *("pyswarm.manager.tasks", "pyswarm.manager.volume_data", "pyswarm.manager.control", "pyswarm.manager.ca"),
        *("pyswarm.manager.consensus.state.store", "pyswarm.manager.resources.allocator.allocator"),
        *("aetcd.client", "unittest.case"),
    ),
    "gateway": (
        *("pysyncobj", "pyroute2", "aetcd", "aiodocker", "dnslib", "prometheus_client"),
        *("pyswarm.manager", "pyswarm.agent", "pyswarm.overlay", "pyswarm.cli"),
    ),
    "manager": ("pyroute2", "aiodocker", "dnslib", "pyswarm.agent", "pyswarm.gateway.app", "pyswarm.cli"),
}


def _python(*arguments: str) -> list[str]:
    return subprocess.run([sys.executable, *arguments], capture_output=True, text=True, check=True).stdout.split()


@pytest.mark.parametrize("process", _NOT_IMPORTED)
def test_a_process_starts_without_what_it_rarely_needs(process: str) -> None:
    modules = _python("-c", _LIST_MODULES, f"pyswarm.{process}", "--help")
    assert f"pyswarm.{process}.main" in modules
    assert set(modules) & {*_FOR_SOME_FEATURES, *_NOT_IMPORTED[process]} == set()


def test_a_deployment_loads_the_builders_only_for_a_build() -> None:
    modules = _python("-c", "import sys, pyswarm.cli.deploy.rollout; print(*sys.modules)")
    assert set(modules) & {"pyswarm.cli.deploy.builds.images", "e2b_dockerfile_utils"} == set()


def test_a_deferred_package_is_complete_once_one_of_its_names_is_used() -> None:
    script = """
import sys
from pyswarm.common.runtime.starting import importing
with importing(deferred=["pyswarm.manager.consensus.raft"]):
    from pyswarm.manager.consensus.raft import keys
print("pysyncobj" in sys.modules)
from pyswarm.manager.consensus import raft
print(raft.Keyring is keys.Keyring, "pysyncobj" in sys.modules, hasattr(raft, "Missing"))
"""
    assert _python("-c", script) == ["False", "True", "True", "False"]
