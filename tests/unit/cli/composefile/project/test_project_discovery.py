"""Which files, variables, name and services make a project."""

from pathlib import Path

import pytest
from support.project_files import in_shop, loaded, refusal, web, write  # noqa: F401

from pyswarm.cli.composefile.project.load import find_name
from pyswarm.cli.composefile.project.model import ProjectOptions

USER = web("user: ${WHO:-nobody}")


def user_of(*arguments: dict[str, str], **options: object) -> str:
    return loaded(*arguments, **options).model["services"]["web"]["user"]


def test_the_preferred_file_is_read_with_its_override() -> None:
    files = {
        "compose.yaml": web("user: a"),
        "docker-compose.yml": web("tty: true"),
        "docker-compose.override.yml": web("hostname: h"),
    }
    project = loaded(files)
    assert project.model["services"]["web"].keys() & {"user", "tty", "hostname"} == {"user", "hostname"}
    assert project.warnings == [f"found compose.yaml and docker-compose.yml in {Path.cwd()}; using compose.yaml"]


def test_a_named_file_has_no_override() -> None:
    files = {"compose.yaml": web("user: a"), "compose.override.yaml": web("user: b")}
    assert user_of(files, paths=("compose.yaml",)) == "a"


def test_the_file_and_its_variables_are_found_above(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    write({"compose.yml": USER, ".env": "WHO=me", "src/deep/file": ""})
    monkeypatch.chdir("src/deep")
    project = loaded({})
    assert (project.name, project.directory, project.model["services"]["web"]["user"]) == ("shop", shop, "me")


def test_missing_files_are_named() -> None:
    assert "there is no compose.yaml in" in refusal({})
    assert refusal({}, paths=("a.yml",)) == "cannot read the Compose file a.yml: No such file or directory"
    assert "cannot read the environment file a.env" in refusal({"compose.yaml": USER}, env_files=("a.env",))


def test_a_removed_working_directory_is_named(shop: Path) -> None:
    shop.rmdir()
    assert "the working directory has been removed" in refusal({})


def test_variables_name_the_files() -> None:
    files = {"a.yml": web("user: a"), "b.yml": web("user: b"), ".env": "COMPOSE_FILE=a.yml:b.yml"}
    assert user_of(files) == "b"
    assert user_of(files, {"COMPOSE_FILE": "b.yml,a.yml", "COMPOSE_PATH_SEPARATOR": ","}) == "a"
    assert user_of(files, paths=("a.yml",)) == "a"


def test_where_variables_come_from() -> None:
    files = {"compose.yaml": USER, ".env": "WHO=dotenv", "a.env": "WHO=a", "b.env": "WHO=b$WHO", "c.env": ""}
    assert user_of(files) == "dotenv"
    assert user_of(files, {"WHO": "shell"}) == "shell"
    assert user_of(files, env_files=("a.env", "b.env")) == "ba"
    assert user_of(files, env_files=("c.env",)) == "nobody"
    assert user_of(files, {"COMPOSE_ENV_FILES": "c.env,a.env"}) == "a"
    assert user_of(files, {"COMPOSE_DISABLE_ENV_FILE": "1"}) == "nobody"


def test_dotenv_is_in_the_project_directory() -> None:
    files = {"app/compose.yaml": USER, "app/.env": "WHO=app", ".env": "WHO=here", "other/.env/pyvenv.cfg": ""}
    assert user_of(files, paths=("app/compose.yaml",)) == "app"
    assert user_of(files, paths=("app/compose.yaml",), directory=".") == "here"
    assert user_of(files, paths=("app/compose.yaml",), directory="other") == "nobody"


def test_a_missing_variable_is_reported_once() -> None:
    project = loaded({"compose.yaml": web("user: $A$A", "env_file: a.env"), "a.env": "X=$A$B"})
    assert [warning.split('"')[1] for warning in project.warnings] == ["A", "B"]


def test_the_order_of_names() -> None:
    files = {"compose.yaml": "name: first\n" + web("user: $COMPOSE_PROJECT_NAME")}
    assert user_of(files) == "first"
    assert user_of({"compose.override.yaml": "name: _My.${STAGE}"}, {"STAGE": "Test"}) == "mytest"
    assert user_of({".env": "COMPOSE_PROJECT_NAME=variable"}) == "variable"
    assert user_of({}, name="option") == "option"


def test_a_directory_gives_a_valid_name() -> None:
    assert loaded({"My App.v2/compose.yaml": web()}, directory="My App.v2").name == "myappv2"
    assert "set one with -p" in refusal({"магазин/compose.yaml": web()}, directory="магазин")
    assert 'invalid project name "Shop"' in refusal({"compose.yaml": web()}, name="Shop")


def test_a_link_to_the_directory_gives_its_own_name(shop: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (shop.parent / "current").symlink_to(shop)
    monkeypatch.setenv("PWD", str(shop.parent / "current"))
    assert loaded({"compose.yaml": web()}).name == "current"


def test_the_name_is_found_in_a_project_that_does_not_load() -> None:
    write({"compose.yaml": "name: app\n" + web("user: ${WHO:?}")})
    assert find_name(ProjectOptions(), {}) == "app"


PROFILES = {
    "compose.yaml": """
services:
  web:
    image: a
    depends_on: {db: {condition: service_started}, debug: {condition: service_started, required: false}}
  db: {image: a}
  debug: {image: a, profiles: [dev], volumes: ["dumps:/dumps"]}
  seed: {image: a, profiles: [tools], depends_on: [loader]}
  loader: {image: a, profiles: [tools], depends_on: [db]}
volumes: {dumps: }
"""
}


@pytest.mark.parametrize(
    ("variables", "options", "expected"),
    [
        ({}, {}, "db web"),
        ({}, {"profiles": ("dev",)}, "db debug web"),
        ({}, {"profiles": ("*",)}, "db debug loader seed web"),
        ({"COMPOSE_PROFILES": "dev, tools"}, {}, "db debug loader seed web"),
        ({"COMPOSE_PROFILES": "tools"}, {"profiles": ("dev",)}, "db debug web"),
        ({}, {"services": ("seed",)}, "db loader seed"),
        ({}, {"services": ("web",)}, "db web"),
        ({}, {"services": ("debug",)}, "debug"),
    ],
)
def test_profiles_and_names_choose_services(variables: dict, options: dict, expected: str) -> None:
    project = loaded(PROFILES, variables, **options)
    assert list(project.model["services"]) == expected.split()
    assert project.disabled.keys() == {"web", "db", "debug", "seed", "loader"} - set(expected.split())
    assert ("volumes" in project.model) == ("debug" in expected)


def test_an_unknown_service_is_named() -> None:
    assert refusal(PROFILES, services=("wep",)) == "no such service: wep"


def test_a_disabled_service_needs_no_files() -> None:
    assert loaded({"compose.yaml": web("profiles: [a]", "env_file: missing.env")}).model["services"] == {}
