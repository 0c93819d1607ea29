"""The installation and the source archive contain exactly the files of the repository."""

import io
import re
import subprocess
import sys
import tarfile
import zipfile
from pathlib import Path

import pytest
from support.repository import git

from pyswarm.cli.provision.release import own_release

pytestmark = pytest.mark.slow

ROOT = Path(__file__).resolve().parents[3]
COMPONENTS = ("cli", "gateway", "manager", "agent", "overlay", "daemon", "proto", "common")


def listed(*folders: str) -> list[str]:
    """Returns the files of the repository in these folders."""
    return git("ls-files", *folders).split()


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Returns a folder with the wheel and the archive, built in a clone in which an earlier wheel was built."""
    made = tmp_path_factory.mktemp("packages")
    clone = made / "clone"
    for name in listed():
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        if not (ROOT / name).is_dir():  # such as the links that type checkers follow
            (clone / name).write_bytes((ROOT / name).read_bytes())
    earlier = clone / "build/lib/pyswarm/cli/deleted.py"
    earlier.parent.mkdir(parents=True)
    earlier.touch()
    command = [sys.executable, "setup.py", "-q", "bdist_wheel", "-d", str(made), "sdist", "-d", str(made)]
    subprocess.run(command, cwd=clone, check=True, capture_output=True)
    return made


def test_the_wheel_contains_every_module_and_the_systemd_units(built: Path) -> None:
    with zipfile.ZipFile(next(built.glob("*.whl"))) as wheel:
        names = wheel.namelist()
    units = {Path(name).name for name in listed("deploy") if re.search(r"\.(service|timer)$", name)}
    modules = {name.removeprefix("pyswarm/") for name in names if name.startswith("pyswarm/")}
    assert modules == set(listed(*COMPONENTS))
    assert {f"{name.partition('/')[0]}/py.typed" for name in modules} <= modules
    assert (
        {Path(name).name for name in names if "/data/lib/systemd/system/" in name} == units >= {"pyswarmd.service"}
    )
    assert any(name.endswith("/licenses/LICENSE") for name in names)
    assert any(name.endswith("/share/pyswarm/constraints.txt") for name in names)


def test_the_client_sends_hosts_the_files_of_the_wheel(built: Path) -> None:
    release = own_release()
    with zipfile.ZipFile(next(built.glob("*.whl"))) as wheel, zipfile.ZipFile(io.BytesIO(release.wheel)) as sent:
        assert release.wheel_name == Path(str(wheel.filename)).name
        missing = {Path(name).name for name in {*wheel.namelist()} ^ {*sent.namelist()}}
        assert missing == {"top_level.txt"}
        assert all(sent.read(name) == wheel.read(name) for name in sent.namelist() if ".dist-info/" not in name)
    assert release.installer == (ROOT / "deploy/install.sh").read_bytes()


def test_a_clone_with_crlf_gives_the_same_release(monkeypatch: pytest.MonkeyPatch) -> None:
    checksum, read = own_release().checksum, Path.read_bytes
    monkeypatch.setattr(Path, "read_bytes", lambda path: read(path).replace(b"\n", b"\r\n"))
    assert own_release().checksum == checksum


def test_the_source_archive_contains_all_that_the_readme_links_to(built: Path) -> None:
    with tarfile.open(next(built.glob("*.tar.gz"))) as archive:
        names = {name.partition("/")[2] for name in archive.getnames()}
    links = re.findall(r"\]\(([^)#:]+)", (ROOT / "README.md").read_text())
    assert {"docs/start/install.md", "CONTRIBUTING.md"} < set(links) <= names
    assert {"deploy/install.sh", "deploy/lab/lab", "deploy/setup.sh", "Makefile"} <= names
    assert set(listed(*COMPONENTS, "deploy")) <= names
