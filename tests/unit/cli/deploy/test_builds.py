"""What goes into a project's builds, when they are outdated, and what is refused before any starts."""

import io
import os
import shutil
import tarfile
from pathlib import Path
from typing import Any

import pytest

from pyswarm.cli.api.endpoint import DaemonEndpoint, TlsFiles
from pyswarm.cli.composefile.cluster.builds import builds_of
from pyswarm.cli.composefile.cluster.translate import translate
from pyswarm.cli.composefile.project.load import load_project
from pyswarm.cli.composefile.project.model import Project, ProjectOptions
from pyswarm.cli.deploy.builds import buildx, classic
from pyswarm.cli.deploy.builds.context import ARCHIVED_DOCKERFILE, read_context
from pyswarm.cli.deploy.builds.dockerfile import analyze
from pyswarm.cli.deploy.builds.images import build_images, old_engine_remedy, outdated, source_tag
from pyswarm.cli.deploy.builds.sources import BuildSource, read_sources, with_options
from pyswarm.cli.shared.errors import CliError, DaemonError

WEB = "services: {web: {build: app}}"


def write(directory: Path, files: dict[str, str | bytes]) -> None:
    for name, content in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_bytes(content.encode() if isinstance(content, str) else content)


def project_of(directory: Path, text: str = WEB, *services: str) -> Project:
    write(directory, {"compose.yaml": text})
    if not (directory / "app").exists():
        write(directory, {"app/Dockerfile": "FROM base\nCOPY . /\n", "app/main.py": "1"})
    return load_project(ProjectOptions((str(directory / "compose.yaml"),), "shop", services=services), {})


def sources_of(directory: Path, text: str = WEB, *services: str) -> list[BuildSource]:
    project = project_of(directory, text, *services)
    return read_sources(project, builds_of(project))


def archived(directory: Path, dockerfile: Path | None = None) -> dict[str, tarfile.TarInfo]:
    parts: list[bytes] = []
    read_context(directory, dockerfile).write_archive(b"FROM base\n", parts.append)
    with tarfile.open(fileobj=io.BytesIO(b"".join(parts))) as archive:
        return {info.name: info for info in archive if info.name not in (ARCHIVED_DOCKERFILE, ".dockerignore")}


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n"])
def test_ignored_files_stay_out_of_the_archive(tmp_path: Path, encoding: str, line_end: str) -> None:
    patterns = line_end.join([".env", "# comment", "**/*.log", "/vendor/", "!vendor/own/*.go", ""])
    names = (".env", "a.log", "src/.env", "src/b.log", "vendor/other/a.go", "vendor/own/a.go", "vendor/own/a.c")
    write(tmp_path, {".dockerignore": patterns.encode(encoding), **dict.fromkeys(names, "x")})
    assert set(archived(tmp_path)) == {"src", "src/.env", "vendor/own/a.go"}


def test_a_dockerfiles_own_ignore_file_has_precedence(tmp_path: Path) -> None:
    write(tmp_path, {"app/.dockerignore": "a", "app/a": "", "app/b": "", "Dockerfile.dockerignore": "b"})
    assert set(archived(tmp_path / "app", tmp_path / "Dockerfile")) == {"a"}


@pytest.mark.parametrize(("content", "error"), [(".env".encode("utf-16"), "only as UTF-8"), (b"[a", "pattern")])
def test_an_ignore_file_that_would_match_nothing_is_refused(tmp_path: Path, content: bytes, error: str) -> None:
    write(tmp_path, {".dockerignore": content})
    with pytest.raises(CliError, match=rf"cannot read .*\.dockerignore: .*{error}"):
        read_context(tmp_path)


def test_links_are_not_followed_and_root_owns_all_files(tmp_path: Path) -> None:
    write(tmp_path, {"app/run.sh": "x", "outside/key": "secret"})
    (tmp_path / "app/run.sh").chmod(0o750)
    (tmp_path / "app/link").symlink_to("../outside")
    os.mkfifo(tmp_path / "app/pipe")
    found = {name: (info.linkname, info.uid) for name, info in archived(tmp_path / "app").items()}
    assert found == {"link": ("../outside", 0), "run.sh": ("", 0)}
    assert archived(tmp_path / "app")["run.sh"].mode == 0o750


def test_another_clone_has_the_same_digest_whatever_its_times_and_ignored_files(tmp_path: Path) -> None:
    project_of(tmp_path / "a")
    write(tmp_path / "a", {"app/.dockerignore": "*.log"})
    shutil.copytree(tmp_path / "a", tmp_path / "b")
    os.utime(tmp_path / "b/app/main.py", (0, 0))
    write(tmp_path / "b", {"app/debug.log": "x"})
    assert sources_of(tmp_path / "a")[0].digest == sources_of(tmp_path / "b")[0].digest


def test_each_input_changes_the_digest(tmp_path: Path) -> None:
    digests = [sources_of(tmp_path)[0].digest]
    for change in (
        lambda: write(tmp_path, {"app/main.py": "2"}),
        lambda: (tmp_path / "app/main.py").chmod(0o755),
        lambda: (tmp_path / "app/main.py").rename(tmp_path / "app/other.py"),
        lambda: write(tmp_path, {"app/.dockerignore": "Dockerfile"}),
        lambda: write(tmp_path, {"app/Dockerfile": "FROM other"}),
    ):
        change()
        digests.append(sources_of(tmp_path)[0].digest)
    for option in ("args: {A: 1}", "args: {A: 2}", "target: a", "additional_contexts: {o: app}"):
        digests.append(sources_of(tmp_path, f"services: {{web: {{build: {{context: app, {option}}}}}}}")[0].digest)
    assert len(set(digests)) == len(digests)


def test_options_of_the_command_line_leave_the_build_current_for_up(tmp_path: Path) -> None:
    (source,) = sources_of(tmp_path)
    changed = with_options(source, {"no_cache": True}, {"A": "1"})
    assert {"--no-cache=True", "--build-arg=A=1"} <= set(buildx.flags(changed))
    assert source_tag(changed) == source_tag(source)


def test_a_base_image_of_the_project_is_built_first_and_outdates_its_children(tmp_path: Path) -> None:
    text = "services: {child: {build: {context: child, dockerfile_inline: FROM shop-web}}, web: {build: app}}"
    (tmp_path / "child").mkdir()
    before = sources_of(tmp_path, text)
    assert [source.build.image for source in before] == ["shop-web:latest", "shop-child:latest"]
    assert sources_of(tmp_path, text, "child") == before
    write(tmp_path, {"app/main.py": "2"})
    assert sources_of(tmp_path, text)[1].digest != before[1].digest


def test_a_shared_image_is_built_once_and_never_taken_from_a_registry(tmp_path: Path) -> None:
    text = "services: {a: {build: app, image: app}, b: {build: app, image: 'app:latest'}, c: {image: app}}"
    assert [source.build.image for source in sources_of(tmp_path, text)] == ["app:latest"]
    assert set(translate(project_of(tmp_path, text)).resolve_image.values()) == {"never"}


@pytest.mark.parametrize(
    ("services", "error"),
    [
        ("web: {build: nowhere}", r"compose.yaml:1: services.web.build.context: .*nowhere is not a directory"),
        ("web: {build: .}", r"services.web.build.dockerfile: cannot read .*Dockerfile: No such file"),
        ("a: {build: app, image: x}, b: {build: ., image: x}", "service a builds x:latest differently"),
        (f"web: {{build: app, image: 'x@sha256:{'0' * 64}'}}", "a build cannot be tagged"),
        (
            "a: {build: {dockerfile_inline: FROM shop-b}}, b: {build: {dockerfile_inline: FROM shop-a}}",
            "each other",
        ),
    ],
)
def test_wrong_input_is_named(tmp_path: Path, services: str, error: str) -> None:
    with pytest.raises(CliError, match=error):
        sources_of(tmp_path, f"services: {{{services}}}")


@pytest.mark.parametrize(
    ("dockerfile", "error"),
    [
        ("FROM a\nRUN --mount=type=cache,target=/c \\\n true", "2: RUN --mount"),
        ("FROM a\r\n\r\ncopy --link a b", "3: COPY --link"),
        ("FROM a\nCOPY --chown=1 --chmod=755 a b", "2: COPY --chmod"),
        ("FROM a\nRUN <<EOF\ntrue\nEOF", "2: RUN with a here-document"),
        ("FROM --platform=$BUILDPLATFORM a", "1: the argument BUILDPLATFORM"),
        ("FROM a\nARG TARGETARCH", "2: the argument TARGETARCH"),
        ("# syntax = example/frontend\nanything", "1: # syntax"),
    ],
)
def test_buildkits_syntax_is_refused_by_name_without_buildx(tmp_path: Path, dockerfile: str, error: str) -> None:
    write(tmp_path, {"app/Dockerfile": dockerfile})
    with pytest.raises(CliError, match=f"app/Dockerfile:{error} needs BuildKit: install docker with its buildx"):
        classic.check(project_of(tmp_path), sources_of(tmp_path)[0])


@pytest.mark.parametrize(
    ("dockerfile", "engine", "has_buildx", "remedy"),
    [
        (
            "FROM a\nRUN <<EOF\ntrue\nEOF",
            "20.10.24+dfsg1",
            True,
            "here-document in line 2 of the Dockerfile: make '#",
        ),
        ("FROM a\nRUN <<EOF\ntrue\nEOF", "26.1.5", True, ""),
        ("FROM a\nCOPY --link --parents a b", "26.1.5", True, "26.1.5 is too old for COPY --parents"),
        ("FROM a\nCOPY --exclude=b a c", "28.4.0", True, "28.4.0 is too old for COPY --exclude"),
        ("FROM a\nCOPY --exclude=b a c", "28.5.2+dfsg4", True, ""),
        ("FROM a\nRUN --mount=type=cache,target=/c true", "20.10.24", True, ""),
        ("# escape=`\n# syntax=docker/dockerfile:1\nFROM a\nCOPY --link a b", "20.10.24", True, ""),
        (
            "FROM a\nHEALTHCHECK --start-interval=1s CMD true",
            "24.0.9",
            False,
            "first line and build with docker's",
        ),
    ],
)
def test_syntax_that_the_engine_is_too_old_for_gets_a_remedy(
    tmp_path: Path, dockerfile: str, engine: str, has_buildx: bool, remedy: str
) -> None:
    write(tmp_path, {"app/Dockerfile": dockerfile})
    said = old_engine_remedy(sources_of(tmp_path)[0], engine, has_buildx=has_buildx)
    assert remedy in said if remedy else not said


def test_buildkits_keys_are_refused_by_name_without_buildx(tmp_path: Path) -> None:
    text = "services: {web: {build: {context: app, ssh: [default]}}}"
    with pytest.raises(CliError, match=r"compose.yaml:1: services.web.build.ssh: it needs BuildKit"):
        classic.check(project_of(tmp_path, text), sources_of(tmp_path, text)[0])


def test_the_classic_builder_takes_what_only_resembles_buildkits_syntax() -> None:
    text = b"""# syntax=docker/dockerfile:1
ARG BASE=debian:12
ARG TARGETARCH
FROM ${BASE} AS Tools
RUN echo "<<EOF" --mount $((1<<2))
FROM tools AS app
COPY --from=registry.example/cli:2 --chown=1 /a /a
COPY --from=0 /b /b
FROM later
COPY --link a b
"""
    assert analyze(text, {"TARGETARCH": "arm64"}, "app")[:2] == (("debian:12", "registry.example/cli:2"), None)


@pytest.mark.parametrize(
    "lines",
    [
        ["ARG A=$A$A"] * 40,
        ['ARG A="${A}${A:-x}"'] * 40,
        ["ARG A=${A//?/$A}"] * 10,
        ["FROM " + "${A//?/" * 10 + "$A" + "}" * 10],
        ["ARG A=$A$A"] * 12 + ["FROM " + "$A" * 10_000],
        ["ARG A=$A$A$A$A", "ARG P=" + "*x" * 20 + "y", "FROM ${A#$P}"],
        ["ARG A=$A$A"] * 15 + ["FROM ${B%$A}"],
    ],
)
def test_arguments_that_expand_without_bounds_are_refused(tmp_path: Path, lines: list[str]) -> None:
    write(tmp_path, {"app/Dockerfile": "\n".join(["ARG A=" + "x" * 16, *lines, "FROM a"])})
    with pytest.raises(CliError, match=r"^cannot build web: line \d+ of the Dockerfile: .* limit of 4000000"):
        sources_of(tmp_path)


def test_long_arguments_and_patterns_stay_within_the_bounds() -> None:
    text = f"""
ARG CERTIFICATES={"c" * 100_000} V=3.12.4-slim
ARG BUNDLE=$CERTIFICATES$CERTIFICATES
FROM python:${{V%%.*}}-${{V#*-}}-${{V//./_}}-${{V//-/_}}
"""
    assert analyze(text.encode(), {}, "").images == ("python:3-slim-3_12_4-slim-3.12.4_slim",)


@pytest.mark.parametrize(
    ("endpoint", "expected"),
    [
        (DaemonEndpoint("ssh://root@h1"), "--host=ssh://root@h1/run/pyswarm/docker.sock"),
        (DaemonEndpoint("ssh://h1/other.sock"), "--host=ssh://h1/other.sock"),
        (
            DaemonEndpoint("tcp://h1:2376", TlsFiles("a", "b", "c")),
            "--host=tcp://h1:2376 --tlsverify --tlscacert=a --tlscert=b --tlskey=c",
        ),
    ],
)
def test_buildx_reaches_the_commands_own_daemon(endpoint: DaemonEndpoint, expected: str) -> None:
    assert buildx.endpoint_flags(endpoint) == expected.split()


class Swarm:
    """The lists of images of a manager and of all nodes. Each image is its content's key and its tags."""

    def __init__(self, here: list[tuple[str, list[str]]], elsewhere: list[tuple[str, list[str]]]) -> None:
        images = [
            {"Id": f"id{number}", "RepoTags": tags, "Created": number, "Pyswarm": {"Key": key}}
            for number, (key, tags) in enumerate([*here, *elsewhere])
        ]
        self.get = {"/images/json": images[: len(here)], "/pyswarm/images": {"Images": images}}.get


def test_an_image_is_current_if_the_swarm_would_select_one_from_these_sources(tmp_path: Path) -> None:
    name, project = "shop-web:latest", project_of(tmp_path)
    built = ("a", [name, source_tag(sources_of(tmp_path)[0])])
    received, other = ("a", [name]), ("b", [name])

    def is_current(here: list[Any], elsewhere: list[Any]) -> bool:
        swarm: Any = Swarm(here, elsewhere)
        return not outdated(swarm, project)

    assert is_current([built], [other])
    assert is_current([received], [built])
    assert is_current([], [other, built])
    assert not is_current([], [])
    assert not is_current([other], [built])
    assert not is_current([], [built, other])
    assert not is_current([other, ("a", built[1][1:])], [])  # somebody built under the name by hand
    project = project_of(tmp_path, "services: {web: {build: app, pull_policy: build}}")
    assert not is_current([built], [])


def test_a_services_build_is_current_after_its_build_host_is_lost(tmp_path: Path) -> None:
    project, swarm = project_of(tmp_path), Swarm([], [("a", ["shop-web:latest"])])
    client: Any = swarm
    extras = client.get("/pyswarm/images")["Images"][0]["Pyswarm"]
    extras["SourceTags"] = [source_tag(sources_of(tmp_path)[0])]
    assert not outdated(client, project)
    extras["SourceTags"] = ["shop-web:latest-source-" + "0" * 16]
    assert outdated(client, project)


def test_an_operator_is_told_how_to_deploy_without_building(tmp_path: Path) -> None:
    class Refusing:
        def get(self, _path: str) -> None:
            raise DaemonError(403, "this needs the role admin")

    client: Any = Refusing()
    with pytest.raises(CliError, match=r"needs the role admin: .* --no-build"):
        build_images(client, project_of(tmp_path))
    assert build_images(client, project_of(tmp_path, "services: {web: {image: a}}")) == []


def test_substitutions_side_by_side_do_not_count_as_nested() -> None:
    content = (
        b"ARG REV=" + b"0a" * 20 + b"\nARG PY=3.12.1\nARG OS=a-b\nFROM base:${PY//./_}-${OS//-/_}-${REV//0/}\n"
    )
    assert analyze(content, {}, "").images == ("base:3_12_1-a_b-" + "a" * 20,)
