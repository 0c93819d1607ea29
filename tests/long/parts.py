"""The parts of ``make test-long``."""

import re
import sys
from fnmatch import fnmatch
from pathlib import Path

from long import newest
from long.runner import Part
from support.repository import ROOT

#: The files below ``tests`` whose long tests each part runs. A file is in the first part that matches it, so a new
#: one needs no entry. Split a part that takes more than 20 minutes on two cores.
PATTERNS = {
    "kernel": "kernel/*",
    "runbooks": "e2e/runbooks/*",
    "managers": "e2e/*_manager* e2e/*_membership* e2e/*_power_cut* e2e/test_faults* e2e/*_context*",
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
    "installed": "systemd/*",
    "endurance": "endurance/*",
    "upgrade": "upgrade/*",
    "simulated": "*",
}
#: The parts with emulated machines.
_EMULATED = ("vagrant", "arm", "failover")
_NAMES, _NEWEST, _MUTANTS = "tests/discovery/run.py", "tests/long/newest.py", "tests/mutants/run.py"
#: The folders whose tests run one after the other, because they share their hosts or need a quiet machine.
_IN_TURN = ("tests/endurance", "tests/systemd", "tests/upgrade")
#: More than there are processors, as most tests wait most of the time.
_WORKERS = 4


def pytest_command(arguments: list[str]) -> list[str]:
    """Returns the command that runs the long tests among those which the arguments choose."""
    pytest = [sys.executable, "-m", "pytest", "-m", "long", "--durations=15"]
    if arguments[0].startswith("tests/kernel"):
        # No variable reaches the test kernel by itself.
        return [sys.executable, "tests/kernel/run.py", "env", "CI=true", *pytest, *arguments]
    if arguments[0].startswith(_IN_TURN):
        return [*pytest, "--verbose", *arguments]
    return [*pytest, "-n", str(_WORKERS), "--dist", "loadgroup", *arguments]


def all_parts() -> dict[str, Part]:
    """Returns the parts by their names."""
    all_files = sorted((ROOT / "tests").rglob("test_*.py"))
    files: dict[str, list[str]] = {name: [] for name in PATTERNS}
    for path in filter(_may_have_long_tests, all_files):
        files[_part_of(path.relative_to(ROOT / "tests"))].append(str(path.relative_to(ROOT)))
    parts = {name: Part(pytest_command(paths), paths) for name, paths in files.items()}
    parts["names"] = Part([sys.executable, _NAMES], [_NAMES])
    for name in _EMULATED:
        # The target installs further packages.
        parts[name] = Part(["make", "--no-print-directory", f"test-{name}"], [f"tests/{name}/run.py", "Makefile"])
    newest_files = [test.partition("::")[0] for test in newest.TESTS]
    parts["newest"] = Part([sys.executable, _NEWEST], [_NEWEST, *newest_files])
    # Any test may be a mutant's. The program finds out which mutants are due.
    mutants_files = [str(path.relative_to(ROOT)) for path in all_files]
    parts["mutants"] = Part([sys.executable, _MUTANTS], [_MUTANTS, *mutants_files])
    return parts


def _may_have_long_tests(path: Path) -> bool:
    """Returns whether a test file or a ``conftest.py`` above the file uses the mark ``long`` or ``seeds``."""
    conftests = (folder / "conftest.py" for folder in path.parents if folder.is_relative_to(ROOT))
    return any(file.exists() and re.search(r"mark\.(long|seeds)", file.read_text()) for file in (path, *conftests))


def _part_of(path: Path) -> str:
    return next(name for name, text in PATTERNS.items() if any(fnmatch(str(path), each) for each in text.split()))
