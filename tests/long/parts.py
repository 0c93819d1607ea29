"""The parts of ``make test-long``."""

import sys
from fnmatch import fnmatch
from pathlib import Path

from support.repository import ROOT

#: The files below ``tests`` whose long tests each part runs. A file is in the first part that matches it, so a new
#: one needs no entry. Split a part that takes more than 20 minutes on two cores.
PATTERNS = {
    "kernel": "kernel/*",
    "runbooks": "e2e/runbooks/*",
    "managers": "chaos/* e2e/*_manager* e2e/*_membership* e2e/*_power_cut* e2e/test_faults* e2e/*_context*",
    "recovery": "e2e/*failover* e2e/*recovery* e2e/*host_lost*",
    "backups": "e2e/*backup*",
    "compose": "e2e/*_compose*",
    "kinds": "e2e/*_kinds*",
    "lifecycle": "e2e/*_database_lifecycle*",
    "volumes": "e2e/*volume* e2e/*_move* e2e/*_standby*",
    "https": "e2e/*_https*",
    "networks": "e2e/*_network* e2e/*_addresses* e2e/*_attached* e2e/*_names* e2e/*_port* e2e/*_vips*",
    "transports": "e2e/*_data_path* e2e/*_encrypted* e2e/*_routed* e2e/*_nat* e2e/*ruleset* e2e/*_spoofing*",
    "monitoring": "e2e/*_dashboard* e2e/*_events* e2e/*_logs* e2e/*_monitoring* e2e/*_status* e2e/*_usage* "
    "e2e/*_notif*",
    "supervision": "e2e/*_own_failures* e2e/*_planted_bugs*",
    "services": "e2e/*",
    "storage": "integration/*backup* integration/*volume* integration/*replica* integration/*standby*",
    "integration": "integration/*",
    "simulated": "*",
}
#: The parts that are programs of their own.
PROGRAMS = {
    "upgrade": [sys.executable, "tests/upgrade/run.py", "three-managers", "one-manager"],
    "upgrade-data": [sys.executable, "tests/upgrade/run.py", "volumes", "older-volumes", "restores"],
    "upgrade-older": [sys.executable, "tests/upgrade/run.py", "older-swarm"],
    "systemd": [sys.executable, "tests/systemd/run.py"],
    "ssh": [sys.executable, "tests/systemd/over_ssh.py"],
    "takeover": [sys.executable, "tests/systemd/takeover.py", "--engine=26", "--kill"],
    "takeover-locked": [sys.executable, "tests/systemd/takeover.py", "--engine=28", "--autolock"],
    "vagrant": ["make", "--no-print-directory", "test-vagrant"],  # which installs further packages
    "arm": ["make", "--no-print-directory", "test-arm"],
    "failover": [sys.executable, "tests/failover/run.py"],
    "mutants": [sys.executable, "tests/mutants/run.py"],
    "fuzz": [sys.executable, "tests/fuzz/run.py"],
    "inject": [sys.executable, "tests/injection/run.py", "--seconds=600", "1", "2", "3"],
    "soak": [sys.executable, "tests/soak/run.py"],
    "upkeep": [sys.executable, "tests/upkeep/run.py"],
    "names": [sys.executable, "tests/discovery/run.py"],
    "newest": [sys.executable, "tests/long/newest.py"],
}


def pytest_command(workers: int, arguments: list[str]) -> list[str]:
    """Returns the command that runs the long tests among those which the arguments choose."""
    pytest = [sys.executable, "-m", "pytest", "-m", "long"]
    if arguments[0].startswith("tests/kernel"):
        # The test kernel has one processor, so further workers would gain nothing.
        return [sys.executable, "tests/kernel/run.py", *pytest, *arguments]
    return [*pytest, "-n", str(workers), "--dist", "loadgroup", *arguments]


def commands(workers: int) -> dict[str, list[str]]:
    """Returns the command of each part, to be run in the repository's root."""
    files: dict[str, list[str]] = {name: [] for name in PATTERNS}
    for path in sorted((ROOT / "tests").rglob("test_*.py")):
        files[_part_of(path.relative_to(ROOT / "tests"))].append(str(path.relative_to(ROOT)))
    return {name: pytest_command(workers, paths) for name, paths in files.items()} | PROGRAMS


def _part_of(path: Path) -> str:
    return next(name for name, text in PATTERNS.items() if any(fnmatch(str(path), each) for each in text.split()))
