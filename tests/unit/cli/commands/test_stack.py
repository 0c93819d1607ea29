"""The stack commands with a fake daemon that records requests."""

import base64
import json
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner, Result
from support.recorder import answer_without_history

from pyswarm.cli.api.client import Client
from pyswarm.cli.main import root
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.specs.registry_auth import registry_auth

STACK = """
version: "3.8"
services:
  web:
    image: web:1
    ports: ["8080:80"]
    secrets: [token, outside]
    configs: [conf]
  back:
    image: back:1
    deploy: {replicas: 2}
secrets: {token: {file: token.txt}, outside: {external: true}}
configs: {conf: {file: conf.txt}}
"""
LABEL = "com.docker.stack.namespace"


class Daemon:
    """Objects by kind and name; ``changes`` has the requests that changed something, ``refuse`` the errors for
    some."""

    def __init__(self) -> None:
        self.objects: dict[str, dict[str, dict[str, Any]]] = {
            kind: {} for kind in ("services", "networks", "secrets", "configs", "tasks", "nodes")
        }
        self.changes: list[str] = []
        self.bodies: dict[str, Any] = {}
        self.refuse: dict[str, DaemonError] = {}
        self.queries: dict[str, dict[str, str]] = {}
        self.credentials: dict[str, str] = {}
        #: The request to check a whole stack, and its answer.
        self.checked: Any = None
        self.refusal: dict[str, str] = {}
        #: The registries' answers about images.
        self.images: dict[str, Any] = {}

    def request(
        self,
        method: str,
        path: str,
        query: dict[str, str] | None = None,
        body: Any = None,
        registry_auth: str = "",
    ) -> Any:
        kind, *rest = path.strip("/").split("/")
        if kind == "distribution":
            image = path.removeprefix("/distribution/").removesuffix("/json")
            if image not in self.images:
                raise DaemonError(500, "no registry here")
            return self.images[image]
        if (empty := answer_without_history(path)) is not None:
            return empty
        if method == "GET":
            return self._get(kind, rest[0] if rest else "", query or {})
        if path == "/pyswarm/stacks/check":
            self.checked = json.loads(json.dumps(body))
            if error := self.refuse.get(f"{method} {path}"):
                raise error
            return self.refusal
        change = f"{method} {path}"
        self.changes.append(change)
        self.bodies[change] = json.loads(json.dumps(body))
        self.queries[change] = query or {}
        self.credentials[change] = registry_auth
        if change in self.refuse:
            raise self.refuse[change]
        return self._change(method, kind, rest, body)

    def _get(self, kind: str, ref: str, query: dict[str, str]) -> Any:
        objects = list(self.objects[kind].values())
        if ref:
            found = [obj for obj in objects if ref in (obj["ID"], _name(obj))]
            if not found:
                raise DaemonError(404, f"{kind} {ref} not found")
            return found[0]
        wanted = json.loads(query.get("filters", "{}")).get("label", {})
        return [obj for obj in objects if all(_has_label(obj, label) for label in wanted)]

    def _change(self, method: str, kind: str, rest: list[str], body: Any) -> Any:
        objects = self.objects[kind]
        if rest[0] == "create":
            return self.add(kind, body)
        name = next(name for name, obj in objects.items() if obj["ID"] == rest[0])
        if method == "DELETE":
            del objects[name]
            return None
        objects[name]["Spec"] = body
        return None

    def add(self, kind: str, body: dict[str, Any]) -> dict[str, Any]:
        object_id = f"{kind}-{body['Name']}"
        obj = {"ID": object_id, "Id": object_id, "Version": {"Index": 7}, "Spec": body}
        if kind == "networks":
            obj |= {"Name": body["Name"], "Scope": "swarm", "Labels": body.get("Labels", {})}
        self.objects[kind][body["Name"]] = obj
        return obj


def _name(obj: dict[str, Any]) -> str:
    return str(obj["Spec"].get("Name", ""))


def _has_label(obj: dict[str, Any], label: str) -> bool:
    key, has_value, value = label.partition("=")
    labels = obj["Spec"].get("Labels", {})
    return key in labels and (not has_value or labels[key] == value)


@pytest.fixture
def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Daemon:
    monkeypatch.chdir(tmp_path)
    daemon = Daemon()
    monkeypatch.setattr(Client, "request", lambda _self, *args, **kwargs: daemon.request(*args, **kwargs))
    daemon.add("secrets", {"Name": "outside"})
    (tmp_path / "token.txt").write_bytes(b"secret")
    (tmp_path / "conf.txt").write_bytes(b"conf")
    (tmp_path / "s.yml").write_text(STACK)
    return daemon


def run(*argv: str, given: str | None = None) -> Result:
    return CliRunner().invoke(root, ["stack", *argv], input=given)


def done(*argv: str) -> str:
    result = run(*argv)
    assert result.exit_code == 0, result.exception
    return result.stdout


def test_deploying_a_new_stack_creates_all_its_objects(daemon: Daemon) -> None:
    assert done("deploy", "-c", "s.yml", "app") == (
        "Creating network app_default\nCreating secret app_token\nCreating config app_conf\n"
        "Creating service app_web\nCreating service app_back\n"
    )
    labels = {LABEL: "app"}
    assert daemon.objects["networks"]["app_default"]["Spec"]["Labels"] == labels
    assert daemon.objects["secrets"]["app_token"]["Spec"] == {
        "Name": "app_token", "Labels": labels, "Data": base64.b64encode(b"secret").decode(),
    }  # fmt: skip
    container = daemon.objects["services"]["app_web"]["Spec"]["TaskTemplate"]["ContainerSpec"]
    assert [(s["SecretID"], s["SecretName"]) for s in container["Secrets"]] == [
        ("secrets-app_token", "app_token"),
        ("secrets-outside", "outside"),
    ]
    assert container["Configs"][0]["ConfigID"] == "configs-app_conf"
    assert "Secrets" not in daemon.objects["services"]["app_back"]["Spec"]["TaskTemplate"]["ContainerSpec"]


def test_deploying_again_keeps_settings_that_the_file_does_not_mention(daemon: Daemon) -> None:
    done("deploy", "-c", "s.yml", "app")
    template = daemon.objects["services"]["app_web"]["Spec"]["TaskTemplate"]
    template["ForceUpdate"] = 3
    template["ContainerSpec"]["Image"] = "web:1@sha256:abc"
    before = json.dumps(daemon.objects)
    daemon.changes.clear()

    result = run("deploy", "-c", "s.yml", "app")
    assert result.stdout == "Nothing to change in stack app, but see the warnings\n"
    assert "image web:1 could not be accessed on a registry" in result.stderr
    assert "back:1" not in result.stderr
    assert done("deploy", "--resolve-image", "never", "-c", "s.yml", "app") == "Stack app is up to date\n"
    assert daemon.changes == []
    assert json.dumps(daemon.objects) == before

    Path("s.yml").write_text(STACK.replace("web:1", "web:2"))
    assert done("deploy", "-c", "s.yml", "app") == "Updating service app_web (id: services-app_web)\n"
    assert daemon.changes == ["POST /services/services-app_web/update"]
    assert daemon.queries["POST /services/services-app_web/update"] == {"version": "7", "resolveImage": "1"}
    assert template is not daemon.objects["services"]["app_web"]["Spec"]["TaskTemplate"]
    changed = daemon.objects["services"]["app_web"]["Spec"]["TaskTemplate"]
    assert (changed["ContainerSpec"]["Image"], changed["ForceUpdate"]) == ("web:2", 3)


def test_a_stack_with_a_service_that_would_be_refused_changes_nothing(daemon: Daemon) -> None:
    daemon.add("secrets", {"Name": "app_token", "Labels": {LABEL: "app"}})
    daemon.add("services", {"Name": "app_old", "Labels": {LABEL: "app"}})
    daemon.refusal = {"Kind": "service", "Name": "app_back", "Message": "no"}
    result = run("deploy", "--prune", "-c", "s.yml", "app")
    assert str(result.exception) == "failed to create service app_back: no"
    assert daemon.changes == []
    checked = daemon.checked
    assert checked["Removed"] == ["app_old"]
    assert [network["Name"] for network in checked["Networks"]] == ["app_default"]
    container = checked["Services"][0]["TaskTemplate"]["ContainerSpec"]
    assert [secret["SecretID"] for secret in container["Secrets"]] == ["secrets-app_token", "secrets-outside"]
    assert container["Configs"][0]["ConfigID"] == "new-config-app_conf"
    daemon.refusal = {}
    done("deploy", "--prune", "-c", "s.yml", "app")
    assert "app_old" not in daemon.objects["services"]


def test_a_stack_that_could_not_be_checked_changes_nothing(daemon: Daemon) -> None:
    daemon.refuse["POST /pyswarm/stacks/check"] = DaemonError(404, "node h2 not found")
    assert str(run("deploy", "-c", "s.yml", "app").exception) == "node h2 not found"
    assert daemon.changes == []


def test_a_payload_that_is_too_large_is_refused_first(daemon: Daemon) -> None:
    Path("conf.txt").write_bytes(b"x" * 1_024_001)
    result = run("deploy", "-c", "s.yml", "app")
    assert "conf.txt: config data must be larger than 0 and at most 1024000 bytes" in str(result.exception)
    assert daemon.changes == []


def test_services_that_others_depend_on_are_deployed_first(daemon: Daemon) -> None:
    Path("s.yml").write_text("""
services:
  web: {image: "web:1", depends_on: {migrate: {condition: service_completed_successfully}}}
  other: {image: "other:1"}
  migrate: {image: "web:1", depends_on: [db], deploy: {mode: replicated-job}}
  db: {image: "db:1", depends_on: [of-another-file]}
""")
    for _ in range(2):
        Path("s.yml").write_text(Path("s.yml").read_text().replace(":1", ":12"))
        lines = done("deploy", "-c", "s.yml", "app").splitlines()
        deployed = [line.split()[2] for line in lines if "service" in line]
        assert deployed == ["app_other", "app_db", "app_migrate", "app_web"]


def test_an_image_is_deployed_with_the_digest_that_its_tag_has_now(daemon: Daemon) -> None:
    def deployed(*options: str) -> tuple[str, Any]:
        done("deploy", *options, "-c", "s.yml", "app")
        template = daemon.objects["services"]["app_web"]["Spec"]["TaskTemplate"]
        return template["ContainerSpec"]["Image"], (template.get("Placement") or {}).get("Platforms")

    def push(digest: str, architecture: str) -> None:
        platform = {"architecture": architecture, "os": "linux"}
        daemon.images["web:1"] = {"Descriptor": {"digest": f"sha256:{digest}"}, "Platforms": [platform]}

    push("one", "amd64")
    one = "web:1@sha256:one", [{"Architecture": "amd64", "OS": "linux"}]
    assert deployed("--resolve-image", "never") == ("web:1", None)
    assert deployed("--resolve-image", "changed") == ("web:1", None)
    assert deployed() == one
    push("two", "arm")
    assert deployed("--resolve-image", "changed") == one
    assert deployed("--resolve-image", "never") == one
    assert deployed() == ("web:1@sha256:two", [{"Architecture": "", "OS": "linux"}])
    Path("s.yml").write_text(STACK.replace("web:1", "docker.io/library/web"))
    assert deployed("--resolve-image", "changed") == ("web:latest", None)


def test_registry_credentials_are_sent_only_with_with_registry_auth(
    daemon: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", "/nonexistent")
    done("deploy", "-c", "s.yml", "app")
    assert not any(daemon.credentials.values())
    done("deploy", "--with-registry-auth", "-c", "s.yml", "app")
    assert daemon.credentials["POST /services/services-app_web/update"] == registry_auth("web:1")


def test_credentials_that_cannot_be_read_change_nothing(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_AUTH_CONFIG", "{")
    assert "cannot read" in str(run("deploy", "--with-registry-auth", "-c", "s.yml", "app").exception)
    assert daemon.changes == []


def test_a_secret_that_keeps_another_content_than_its_file_is_warned_of(daemon: Daemon, tmp_path: Path) -> None:
    deploy = ("deploy", "-c", "s.yml", "--resolve-image", "never", "app")
    run(*deploy)
    assert "differ" not in run(*deploy).stderr
    daemon.objects["secrets"]["app_token"]["Pyswarm"] = {"Version": 2, "ChangedSinceDeploy": True}
    result = run(*deploy)
    assert result.exit_code == 0
    assert "WARNING: secret app_token and its file differ. " in result.stderr
    assert f"To apply the file: pyswarm secret update app_token {tmp_path}/token.txt\n" in result.stderr


def test_a_changed_secret_is_refused_before_anything_changes(daemon: Daemon) -> None:
    done("deploy", "-c", "s.yml", "app")
    text = "rpc error: code = InvalidArgument desc = only updates to Labels are allowed"
    daemon.refuse["POST /secrets/secrets-app_token/update"] = DaemonError(400, text)
    Path("s.yml").write_text(
        STACK.replace("file: token.txt", "file: token.txt, labels: [a=b]").replace(":1", ":2")
    )
    daemon.changes.clear()

    result = run("deploy", "-c", "s.yml", "app")

    assert str(result.exception) == f"failed to update secret app_token: Error response from daemon: {text}"
    assert daemon.changes == ["POST /secrets/secrets-app_token/update"]
    assert daemon.queries["POST /secrets/secrets-app_token/update"] == {"version": "7"}


def test_prune_removes_what_the_file_does_not_have_any_more(daemon: Daemon) -> None:
    done("deploy", "-c", "s.yml", "app")
    daemon.add("services", {"Name": "other_back", "Labels": {LABEL: "other"}})
    Path("s.yml").write_text("services: {web: {image: a}}\n")

    assert "Removing" not in done("deploy", "-c", "s.yml", "app")
    assert done("deploy", "--prune", "-c", "s.yml", "app") == "Removing service app_back\n"
    assert set(daemon.objects["services"]) == {"app_web", "other_back"}


def test_all_missing_external_objects_are_named_at_once(daemon: Daemon) -> None:
    external = {"external": True}
    stack = {
        "services": {"web": {"image": "a", "networks": ["n", "m"], "secrets": ["s", "t"], "configs": ["c"]}},
        "networks": {"n": external, "m": external},
        "secrets": {"s": external, "t": external},
        "configs": {"c": external},
    }
    Path("s.yml").write_text(json.dumps(stack))
    result = run("deploy", "-c", "s.yml", "app")
    assert result.exit_code == 1
    lines = result.stderr.splitlines()
    assert sorted(
        line.partition(" is declared as external, but could not be found. You need")[0] for line in lines
    ) == [
        "config not found: c",
        'network "m"',
        'network "n"',
        "secret not found: s",
        "secret not found: t",
    ]
    assert daemon.changes == []


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("services: {web: {image: a}}\nsecrets: {s: {file: none}}\n", "s.yml:2: secrets.s.file: cannot read "),
        (
            "services: {web: {image: a}}\nconfigs:\n  c:\n    file: s.d\n",
            "s.yml:4: configs.c.file: cannot read ",
        ),
        (
            "services: {web: {image: a, volumes: [a:/b]}}\nvolumes: {b: }\n",
            's.yml:1: services.web.volumes.0: undefined volume "a"',
        ),
        (
            "services: {web: {image: a, networks: [n]}}\n",
            's.yml:1: services.web.networks.0: undefined network "n"',
        ),
        ("services: {web: {tty: true}}\n", "s.yml:1: services.web: invalid image reference for service web"),
        ("", "s.yml: the file is empty"),
    ],
)
def test_an_invalid_stack_changes_nothing(daemon: Daemon, text: str, message: str) -> None:
    Path("s.yml").write_text(text)
    result = run("deploy", "-c", "s.yml", "app")
    assert result.exit_code == 1
    assert str(result.exception).startswith(message)
    assert daemon.changes == []


def test_config_refuses_undefined_names_except_those_with_variables(daemon: Daemon) -> None:
    Path("s.yml").write_text("services: {web: {image: a, volumes: ['${DATA-data}:/x']}}\n")
    result = run("config", "-c", "s.yml")
    assert (result.exit_code, result.stdout) == (1, "")
    assert str(result.exception) == 's.yml:1: services.web.volumes.0: undefined volume "data"'
    raw = run("config", "--skip-interpolation", "-c", "s.yml")
    assert raw.exit_code == 0
    assert "source: ${DATA-data}" in raw.stdout
    Path("volumes.yml").write_text("volumes: {data: }\n")
    assert run("config", "-c", "s.yml", "-c", "volumes.yml").exit_code == 0


def test_only_deploying_needs_an_image_as_another_file_may_add_it(daemon: Daemon) -> None:
    Path("s.yml").write_text("services: {web: {command: top}}")
    Path("image.yml").write_text("services: {web: {image: a}}")
    assert done("config", "-c", "s.yml").startswith("version:")
    assert "no image specified" in str(run("deploy", "-c", "s.yml", "shop").exception)
    done("deploy", "-c", "s.yml", "-c", "image.yml", "shop")


def test_an_external_network_must_belong_to_the_swarm(daemon: Daemon) -> None:
    daemon.add("networks", {"Name": "n"})["Scope"] = "local"
    Path("s.yml").write_text("services: {web: {image: a, networks: [n]}}\nnetworks: {n: {external: true}}\n")
    result = run("deploy", "-c", "s.yml", "app")
    assert "not in the right scope" in result.stderr
    daemon.objects["networks"]["n"]["Scope"] = "swarm"
    assert done("deploy", "-c", "s.yml", "app") == "Creating service app_web\n"


def test_a_stack_can_be_deployed_from_standard_input(daemon: Daemon) -> None:
    text = "services: {web: {image: a, build: ., container_name: x}}\n"
    result = run("deploy", "--resolve-image", "never", "-c", "-", "app", given=text)
    assert result.exit_code == 0
    assert result.stderr == (
        "Ignoring unsupported options: build\n\nIgnoring deprecated options:\n\n"
        "container_name: Setting the container name is not supported.\n\n"
    )


def test_removing_a_stack_removes_its_objects_and_no_others(daemon: Daemon) -> None:
    done("deploy", "-c", "s.yml", "app")
    assert done("rm", "app") == (
        "Removing service app_back\nRemoving service app_web\nRemoving secret app_token\n"
        "Removing config app_conf\nRemoving network app_default\n"
    )
    assert [kind for kind, objects in daemon.objects.items() if objects] == ["secrets"]
    assert set(daemon.objects["secrets"]) == {"outside"}
    result = run("rm", "app")
    assert (result.exit_code, result.stdout, result.stderr) == (0, "", "Nothing found in stack: app\n")


def test_a_network_is_removed_after_the_tasks_on_reachable_nodes_have_ended(
    daemon: Daemon, monkeypatch: pytest.MonkeyPatch
) -> None:
    done("deploy", "-c", "s.yml", "app")
    daemon.objects["nodes"] = {
        name: {"ID": name, "Spec": {}, "Status": {"State": state}}
        for name, state in (("h1", "ready"), ("h2", "down"))
    }
    for name, node in (("t1", "h1"), ("t2", "h2")):
        status = {"State": "running"}
        daemon.objects["tasks"][name] = {
            "ID": name,
            "NodeID": node,
            "Spec": {"Labels": {LABEL: "app"}},
            "Status": status,
        }
    polls: list[int] = []

    def sleep(_seconds: float) -> None:
        assert "DELETE /networks/networks-app_default" not in daemon.changes
        polls.append(1)
        if len(polls) == 3:
            daemon.objects["tasks"]["t1"]["Status"]["State"] = "shutdown"

    monkeypatch.setattr("time.sleep", sleep)
    assert done("rm", "app").endswith("Removing network app_default\n")
    assert len(polls) == 3


def test_an_object_that_cannot_be_removed_is_named_and_the_others_are_removed(daemon: Daemon) -> None:
    done("deploy", "-c", "s.yml", "app")
    daemon.refuse["DELETE /secrets/secrets-app_token"] = DaemonError(400, "in use")
    result = run("rm", "app")
    assert result.exit_code == 1
    assert result.stderr == (
        "Failed to remove secret app_token: Error response from daemon: in use\n"
        "failed to remove some resources from stack: app\n"
    )
    assert daemon.objects["networks"] == {}


def test_stacks_are_listed_with_the_number_of_their_services(daemon: Daemon) -> None:
    done("deploy", "-c", "s.yml", "app10")
    done("deploy", "-c", "s.yml", "app9")
    daemon.add("services", {"Name": "alone", "Labels": {}})
    assert done("ls") == "NAME      SERVICES\napp9      2\napp10     2\n"
    assert done("ls", "--format", "{{.Name}}={{.Services}}") == "app9=2\napp10=2\n"
    assert json.loads(done("ls", "--format", "json").splitlines()[0]) == {"Name": "app9", "Services": "2"}


def test_commands_for_an_unknown_stack_say_that_it_has_nothing(daemon: Daemon) -> None:
    assert str(run("ps", "app").exception) == "nothing found in stack: app"
    result = run("services", "app")
    assert (result.exit_code, result.stdout, result.stderr) == (0, "", "Nothing found in stack: app\n")
    for command in ("ps", "rm", "services"):
        assert str(run(command, " ").exception) == 'invalid stack name: " "'


def test_config_checks_for_what_only_docker_swarm_supports(tmp_path: Path) -> None:
    def check(service: str) -> Result:
        (tmp_path / "s.yml").write_text(f"services: {{web: {service}}}\n")
        return CliRunner().invoke(root, ["stack", "config", "--check", "-c", f"{tmp_path}/s.yml"])

    assert (check("{image: a}").exit_code, check("{image: a}").output) == (0, "")
    assert "credential_spec" in str(check("{image: a, credential_spec: {file: f}}").exception)


def test_config_prints_the_merged_file(daemon: Daemon, monkeypatch: pytest.MonkeyPatch) -> None:
    Path("a.yml").write_text("services: {web: {image: 'a:${TAG}'}}\n")
    Path("b.yml").write_text("services: {web: {tty: true}}\n")
    monkeypatch.setenv("TAG", "2")
    text = 'version: "3.13"\nservices:\n  web:\n    image: a:2\n    tty: true\n'
    assert done("config", "-c", "a.yml", "-c", "b.yml") == text
    assert "image: a:${TAG}\n" in done("config", "--skip-interpolation", "-c", "a.yml")
    monkeypatch.delenv("TAG")
    result = run("config", "-c", "a.yml")
    assert result.stderr == 'The "TAG" variable is not set. Defaulting to a blank string.\n'
    assert str(run("config").exception).startswith("specify a Compose file")


@pytest.mark.parametrize("options", [(), ("--skip-interpolation",)])
def test_what_config_prints_means_the_same_when_it_is_read_again(daemon: Daemon, options: tuple[str, ...]) -> None:
    Path("v.env").write_text("HASH=$2y$x\n")
    Path("a.yml").write_text("services: {web: {image: a, command: [echo, $$HOME], env_file: v.env}}\n")
    printed = done("config", *options, "-c", "a.yml")
    assert "- $$HOME\n" in printed
    assert "HASH: $$2y$$x\n" in printed
    Path("b.yml").write_text(printed)
    assert done("config", "-c", "b.yml") == printed
