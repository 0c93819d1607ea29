"""What a Compose project's mounts become in a swarm."""

import os
import random
import stat
from pathlib import Path
from typing import Any

import pytest
from support.mounted_project import files, template_of, translated

from pyswarm.cli.composefile.cluster.translate import Translation
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.secret_archives import MAX_BYTES, archive_of, unpack


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (tmp_path / "app").mkdir()
    return tmp_path / "app"


def container(translation: Translation, name: str = "a") -> Any:
    return template_of(translation.stack.services, name)["ContainerSpec"]


def mounts(translation: Translation, name: str = "a") -> dict[str, tuple[str, bool]]:
    """By target, the source without its digest, and whether it is read-only."""
    found = container(translation, name).get("Mounts", ())
    return {m["Target"]: (m["Source"].rpartition("-")[0] or m["Source"], "ReadOnly" in m) for m in found}


def unpacked(translation: Translation, target: str) -> dict[str, tuple[str, bytes]]:
    """The mode and content of each entry that the service ``a`` gets at ``target``."""
    assert target in template_of(translation.stack.services, "a")["Pyswarm"]["SecretArchives"]
    data = {secret.spec["Name"]: secret.data for secret in translation.stack.secrets}
    parts = {one["File"]["Name"]: data[one["SecretName"]] for one in container(translation)["Secrets"]}
    entries = unpack(parts[name] for name in sorted(parts) if archive_of(name) == target)
    return {entry.path: (stat.filemode(entry.mode), entry.data) for entry in entries}


def test_a_small_file_is_a_secret_with_its_owner_and_mode(project: Path) -> None:
    files(project, {"tls.key": "key"})
    (project / "tls.key").chmod(0o600)
    found = translated(project, a=["./tls.key:/etc/tls.key:ro,z"], b=["./tls.key:/k"])
    (secret,) = found.stack.secrets
    assert (secret.data, found.stack.configs, found.needs) == (b"key", [], [])
    file = {"Name": "/etc/tls.key", "UID": str(os.getuid()), "GID": str(os.getgid()), "Mode": 0o600}
    assert container(found)["Secrets"] == [{"File": file, "SecretName": secret.spec["Name"]}]
    assert found.notices == [
        "b: ./tls.key is sent as a secret, and is read-only; to write to it, mount its directory"
    ]


def test_empty_executable_and_large_files_travel_as_archives(project: Path) -> None:
    large = random.Random(1).randbytes(1_200_000)
    files(project, {"empty": "", "run.sh": "#!/bin/sh", "large": large})
    (project / "run.sh").chmod(0o4755)
    found = translated(project, a=["./empty:/e:ro", "./run.sh:/r:ro", "./large:/l:ro"])
    assert unpacked(found, "/e") == {"root": ("-rw-r--r--", b"")}
    assert unpacked(found, "/r") == {"root": ("-rwxr-xr-x", b"#!/bin/sh")}
    assert unpacked(found, "/l") == {"root": ("-rw-r--r--", large)}


def test_a_read_only_directory_keeps_links_and_gets_the_mount_points_inside_it(project: Path) -> None:
    files(project, {"site/index.html": "hi", "site/cache/old": "covered", "extra": "x"})
    (project / "site").chmod(0o750)
    (project / "site/passwd").symlink_to("/etc/passwd")
    (project / "current").symlink_to("site")
    os.mkfifo(project / "site/pipe")
    found = translated(project, a=["./current:/www/:ro", "/www/cache", "./extra:/www/new/extra:ro"])
    assert unpacked(found, "/www") == {
        "root": ("drwxr-x---", b""),
        "root/cache": ("drwxr-xr-x", b""),
        "root/index.html": ("-rw-r--r--", b"hi"),
        "root/new": ("drwxr-xr-x", b""),
        "root/new/extra": ("-rw-r--r--", b""),
        "root/passwd": ("lrwxrwxrwx", b"/etc/passwd"),
    }


def test_another_clone_gives_the_same_stack_and_a_change_keeps_the_names(tmp_path: Path) -> None:
    stacks = []
    for clone, text in (("one", "a"), ("deep/two", "a"), ("three", "b")):
        files(tmp_path / clone, {"html/index.html": text})
        os.utime(tmp_path / clone / "html/index.html", (len(clone), len(clone)))
        stacks.append(translated(tmp_path / clone, a=["./html:/h:ro", "./data:/d", "../y:/y"]).stack)
    assert stacks[0] == stacks[1] != stacks[2]
    assert stacks[0].services == stacks[2].services


def test_an_archive_with_more_parts_updates_none_that_a_service_follows(project: Path) -> None:
    names = []
    for size_bytes in (10, 600_000):
        files(project, {"html/file": random.Random(1).randbytes(size_bytes)})
        names.append({secret.spec["Name"] for secret in translated(project, a=["./html:/h:ro"]).stack.secrets})
    assert [len(found) for found in names] == [1, 2]
    assert names[0].isdisjoint(names[1])


def test_the_names_of_volumes_never_change(project: Path) -> None:
    found = container(translated(project, a=["./data/:/d", "~/data:/h", "/cache"]))["Mounts"]
    assert [mount["Source"] for mount in found] == [
        "p_data-ac0b7fe0",
        "p_data-c93dbb7e",
        "p_a-cache-50c62ad2.{{.Task.Slot}}",
    ]


def test_whoever_mounts_a_written_directory_gets_its_volume_and_those_inside_it(project: Path) -> None:
    found = translated(project, a=["./data/db:/db"], b=["./data:/all"], c=["./data/pub:/pub:ro"], d=[".:/p:ro"])
    assert mounts(found, "a") == {"/db": ("p_data-db", False)}
    assert mounts(found, "b") == {
        "/all": ("p_data", False), "/all/db": ("p_data-db", False), "/all/pub": ("p_data-pub", False),
    }  # fmt: skip
    assert mounts(found, "c") == {"/pub": ("p_data-pub", True)}
    assert mounts(found, "d")["/p/data/db"] == ("p_data-db", True)
    assert [group.services for group in found.storage.groups] == [("a", "b", "c", "d")]


def test_a_directory_stays_a_volume_when_its_writer_is_not_started(project: Path) -> None:
    found = translated(project, "backup", backup=["./data:/data:ro"], db=["./data:/data"])
    assert mounts(found, "backup") == {"/data": ("p_data", True)}


def test_an_absolute_path_is_created_on_the_host_unless_the_file_forbids_it(project: Path) -> None:
    strict = {"type": "bind", "source": "/b", "target": "/b", "bind": {"create_host_path": False}}
    found = translated(project, a=["/srv/a:/a:z", strict, f"{project}/c:/c"])
    created = [mount["BindOptions"].get("CreateMountpoint") for mount in container(found)["Mounts"]]
    assert (created, [need.permission for need in found.needs]) == ([True, None, True], ["bind"])
    assert found.notices == [
        "a: /srv/a is not relabelled: with SELinux, run chcon -Rt container_file_t on it",
        f"a: {project}/c is a path of the host; write ./c for the one on this machine",
    ]


def test_services_belong_together_if_one_sees_what_another_writes(project: Path) -> None:
    nfs = {"driver_opts": {"type": "nfs", "device": ":/x"}}
    found = translated(
        project,
        volumes={"vv": {}, "ww": {}, "nfs": nfs},
        a=["vv:/v", "nfs:/n", "/usr/share:/s:ro", "/var/run/docker.sock:/sock"],
        b=["ww:/w", "nfs:/n", "/usr/share:/s:ro", "/var/run/docker.sock:/sock"],
        c=["ww:/w", "/srv/x:/x"],
        d=["/srv:/srv:ro"],
        e={"volumes": ["vv:/v"], "deploy": {"mode": "global"}},
    )
    groups = [(group.services, group.is_shared) for group in found.storage.groups]
    assert groups == [(("a",), False), (("b", "c", "d"), True)]


def test_an_anonymous_volume_is_one_for_each_replica_unless_volumes_from_shares_it(project: Path) -> None:
    found = translated(
        project, a=["/data", "/srv:/own"], b={"volumes_from": ["a:ro"], "volumes": ["/opt:/own"]}, c=["/data"]
    )
    assert mounts(found, "b") == {"/data": ("p_a-data", True), "/own": ("/opt", False)}
    sources = [{m["Target"]: m["Source"] for m in container(found, name)["Mounts"]}["/data"] for name in "abc"]
    assert sources[0] == sources[1]
    assert sources[2].endswith(".{{.Task.Slot}}")


def test_a_tmpfs_takes_the_options_of_mount(project: Path) -> None:
    long = {"type": "tmpfs", "target": "/l", "tmpfs": {"size": "1m", "mode": 0o755}}
    found = translated(project, a={"tmpfs": ["/t:rw,nosuid,exec,uid=7,size=1k,mode=1777"], "volumes": [long]})
    assert [mount["TmpfsOptions"] for mount in container(found)["Mounts"]] == [
        {"SizeBytes": 2**20, "Mode": 0o755},
        {"SizeBytes": 1024, "Mode": 0o1777, "Options": [["exec"], ["uid", "7"]]},
    ]


@pytest.mark.parametrize(
    ("service", "message"),
    [
        (["./big:/b:ro"], r"volumes.0: ./big is too large, as a service can carry 32 MiB in 10,000 files"),
        (["./pipe:/p"], r"volumes.0: .*/pipe is a socket, a pipe or a device"),
        (["./dangling:/d:ro"], r"volumes.0: cannot read .*/dangling: No such file"),
        (["./big:/a", "./link:/b"], r"volumes.0: ./big and ./link are one directory"),
        ([{"type": "image", "source": "x", "target": "/i"}], r"volumes.0: the type image is not supported"),
        (["./x:x"], r'volumes.0: invalid mount target "x"'),
        ({"volumes": ["./d:/d"], "deploy": {"mode": "global"}}, r"volumes.0: ./d is written to, so it is on one"),
        ({"volumes": ["./d:/d"], "tmpfs": ["/d/"]}, r"tmpfs.0: duplicate mount point: /d"),
        ({"tmpfs": ["/t:suid"]}, r"tmpfs.0: the option suid of /t is not supported"),
        ({"volumes_from": ["container:x"]}, r"volumes_from.0: only the volumes of the project's services"),
    ],
)
def test_the_rest_is_refused_with_its_line_and_key(project: Path, service: Any, message: str) -> None:
    files(project, {"big/file": ""})
    os.truncate(project / "big/file", MAX_BYTES + 1)
    os.mkfifo(project / "pipe")
    (project / "dangling").symlink_to("nowhere")
    (project / "link").symlink_to("big")
    with pytest.raises(CliError, match=rf"compose.yaml:\d+: services.a.{message}"):
        translated(project, a=service)
