"""``x-pyswarm-generate`` creates a secret's missing file, and never replaces a password."""

import re
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from pyswarm.cli.composefile.project.load import load_project
from pyswarm.cli.composefile.project.model import ProjectOptions
from pyswarm.cli.deploy.applying.generated_secrets import deploying_secrets, generate_secrets
from pyswarm.cli.shared.errors import CliError

PROJECT = """
services: {db: {image: db, secrets: [root, login, own], volumes: ['/srv/db:/db']}}
secrets:
  root: {file: root.txt, x-pyswarm-generate: "{password}"}
  login: {file: keys/login.txt, x-pyswarm-generate: "app:{password}"}
  own: {file: own.txt}
"""


def generate(
    directory: Path,
    *deployed: str,
    text: str = PROJECT,
    has_volume: bool = False,
    has_path: bool = False,
    is_same: bool = False,
    succeeds: bool = True,
    creates: tuple[str, ...] = ("shop_root", "shop_login"),
) -> dict[str, str]:
    """``is_same`` tells whether the ``deployed`` secrets have the content of the files."""

    class Daemon:
        def listed(self, _kind: str, _filters: object = None) -> list[Any]:
            return [{"Spec": {"Name": name, "Labels": {}}} for name in deployed]

        def get(self, _path: str, filters: str = "") -> Any:
            if has_path and not filters:
                return {"Volumes": [{"Name": "/srv/db", "Pyswarm": {"Hostname": "h2", "Claims": []}}]}
            return {"Volumes": [{"Name": "shop_data"}] if has_volume and "=shop" in filters else []}

        def post(self, _path: str, _body: object) -> Any:
            return {"Secrets": [] if is_same else deployed, "Configs": [], "Services": []}

    (directory / "compose.yaml").write_text(text)
    daemon: Any = Daemon()
    project = load_project(ProjectOptions((str(directory / "compose.yaml"),), "shop"), {})
    generate_secrets(daemon, project)
    with suppress(CliError), deploying_secrets(daemon, project):
        if not succeeds:
            raise CliError("the deployment fails")
        deployed += creates
    return {path.name: path.read_text() for path in directory.rglob("*.txt")}


def test_missing_files_get_different_passwords_once(tmp_path: Path) -> None:
    files = generate(tmp_path)
    assert files.keys() == {"root.txt", "login.txt"}
    assert re.fullmatch("app:[0-9a-f]{32}", files["login.txt"])
    assert files["root.txt"] not in files["login.txt"]
    assert (tmp_path / "root.txt").stat().st_mode & 0o777 == 0o600
    assert generate(tmp_path, "shop_root", "shop_login") == files


def test_another_clone_does_not_replace_a_deployed_password(tmp_path: Path) -> None:
    with pytest.raises(
        CliError, match=r"secrets\.login\.file: .*login\.txt is missing, and the swarm has this secret"
    ):
        generate(tmp_path, "shop_login")
    assert not list(tmp_path.rglob("*.txt"))


def test_the_data_of_a_project_that_is_down_keeps_its_password(tmp_path: Path) -> None:
    with pytest.raises(CliError, match=r"\.txt is missing, and the data in the volume shop_data may need"):
        generate(tmp_path, has_volume=True)
    with pytest.raises(CliError, match=r"\.txt is missing, and the data in h2:/srv/db may need"):
        generate(tmp_path, has_path=True)
    assert not list(tmp_path.rglob("*.txt"))
    assert generate(tmp_path, "shop_db", has_volume=True), "a running project can get another secret"


def test_the_password_of_a_failed_deployment_replaces_none_that_is_in_use(tmp_path: Path) -> None:
    generate(tmp_path, succeeds=False)
    with pytest.raises(CliError, match=r"root\.txt was never deployed, and the swarm has this"):
        generate(tmp_path, "shop_root")
    with pytest.raises(CliError, match="the data in the volume shop_data may need another password"):
        generate(tmp_path, has_volume=True)
    (tmp_path / "root.txt").write_text("copied")
    assert generate(tmp_path, "shop_root")["root.txt"] == "copied"


def test_a_password_that_a_deployment_left_out_replaces_none_that_is_in_use(tmp_path: Path) -> None:
    files = generate(tmp_path, creates=("shop_login",))
    assert generate(tmp_path, has_volume=True, creates=()) == files, "no data was made with another one"
    with pytest.raises(CliError, match=r"root\.txt was never deployed, and the swarm has this secret"):
        generate(tmp_path, "shop_login", "shop_root")


def test_a_failed_deployment_is_repeated_with_its_passwords(tmp_path: Path) -> None:
    files = generate(tmp_path, succeeds=False)
    assert generate(tmp_path, succeeds=False) == files
    assert generate(tmp_path, "shop_root", "shop_login", is_same=True, succeeds=False) == files
    assert generate(tmp_path, has_volume=True) == files, "the swarm had them, so its data has them too"


def test_a_text_without_a_password_is_refused(tmp_path: Path) -> None:
    with pytest.raises(CliError, match=r'compose.yaml:5: .* must be a text with "\{password\}"'):
        generate(tmp_path, text=PROJECT.replace('"app:{password}"', "true"))
