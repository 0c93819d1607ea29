"""Which paths of a host are left out."""

import pytest

from pyswarm.common.docker.host_paths import may_hold_data, why_left_out


@pytest.mark.parametrize(
    "path",
    [
        "/srv", "/srv/app/data", "/opt/app", "/mnt/docker-volumes/app/db.sqlite", "/var/lib/app", "/var/www",
        "/etcetera", "/home/ann/app/.config", "/root/app", "/srv/my files", "/srv/.hidden", "/var/lib/dockerish",
        "/srv/写真\u3000旅行", "/srv/می\u200cشود", "/srv/no\u00a0break",
    ],
)  # fmt: skip
def test_a_path_for_data_is_not_left_out(path: str) -> None:
    assert why_left_out(path) == ""


@pytest.mark.parametrize(
    ("path", "reason"),
    [
        ("/etc/cron.d", "belongs to the system"),
        ("/var/spool", "belongs to the system"),
        ("/tmp/cache", "belongs to the system"),
        ("/", "contains directories of the system"),
        ("/var/lib", "contains directories of the system"),
        ("/var/lib/docker/volumes", "belongs to Docker Engine"),
        ("/var/lib/pyswarm-volumes/a", "belongs to pyswarm"),
        ("/opt", "contains directories"),
        ("/home", "contains home directories"),
        ("/home/ann", "is a home directory"),
        ("/root", "is a home directory"),
        ("/root/.ssh/authorized_keys", "of a user's account"),
        ("/home/ann/bin", "of a user's account"),
        ("/srv/app/api.sock", "is a socket"),
        ("/srv/../etc", "shortest form"),
        ("//etc", "shortest form"),
        ("/srv/app/", "shortest form"),
        ("srv", "absolute"),
        ("/srv/a\nb", "control characters"),
        ("/srv/a\u202eb", "control characters"),
        ("/srv/{{.Task.Slot}}", "template"),
    ],
)
def test_a_path_is_left_out_with_its_reason(path: str, reason: str) -> None:
    assert reason in why_left_out(path)


@pytest.mark.parametrize("path", ["/data", "/data/engine/volumes", "/srv", "/srv/git", "/srv/git/.ssh"])
def test_a_host_adds_its_own_directories_and_homes(path: str) -> None:
    assert why_left_out(path, own=["/data/engine"], homes=["/srv/git"])
    assert not why_left_out("/srv/git/repositories", own=["/data/engine"], homes=["/srv/git"])


@pytest.mark.parametrize("path", ["/srv/app/api.sock", "/var/snap/lxd/common/lxd/unix.socket"])
def test_a_socket_has_no_data_and_is_left_out(path: str) -> None:
    assert why_left_out(path) == "is a socket"
    assert not may_hold_data(path)
