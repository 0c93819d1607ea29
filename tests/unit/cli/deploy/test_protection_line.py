"""What ``compose up`` says about a project's data."""

from typing import Any

from pyswarm.cli.deploy.storage.summary import protection_line
from pyswarm.common.docker.labels import VOLUME_LABEL
from pyswarm.common.docker.recorded_paths import PathUse


def service(*mounts: dict[str, Any]) -> dict[str, Any]:
    return {"Name": "db", "TaskTemplate": {"ContainerSpec": {"Mounts": list(mounts)}}}


def mount(name: str, **options: str) -> dict[str, Any]:
    driver = {"Options": {key.replace("_", "-"): value for key, value in options.items()}}
    return {"Type": "volume", "Source": name, "VolumeOptions": {"DriverConfig": driver}}


def listed(name: str, **protection: Any) -> Any:
    extras = {"Claims": [{"ServiceName": "db"}], "Protection": protection}
    return {"Name": name, "Labels": {} if name.startswith("/") else {VOLUME_LABEL: ""}, "Pyswarm": extras}


def test_a_project_without_data_has_no_line() -> None:
    binds = [
        {"Type": "bind", "Source": "/var/run/docker.sock"},
        {"Type": "bind", "Source": "/a", "ReadOnly": True},
    ]
    assert protection_line([service(mount("shared", type="nfs"), *binds)], [], 3600) == ""


def test_volumes_that_do_not_exist_yet_go_by_their_mounts() -> None:
    mounts = (mount("a"), mount("b", backup_every="0"), mount("c", backup_every="1d", standby="1"))
    assert protection_line([service(*mounts, {"Type": "bind", "Source": "/srv"})], [], 3600) == (
        "Data: backup every 1h: a; standby and backup every 1d: c; "
        "no copy on another host: b, /srv ('pyswarm status' says what to do)"
    )


def test_existing_volumes_go_by_what_the_managers_say() -> None:
    volumes = [
        listed("a", BackupEvery=3600, Problem="it is too large"),
        listed("b-1", BackupEvery=86400),
        listed("c", Copies=["backup"]),
    ]
    assert protection_line([service(mount("a"), mount("b-{{.Task.Slot}}"), mount("c"))], volumes, 3600) == (
        "Data: backup every 1d: b-1; manual backups only: c; "
        "no copy on another host: a ('pyswarm status' says what to do)"
    )


def test_the_volumes_of_a_template_are_shown_as_a_pattern() -> None:
    assert protection_line([service(mount("b-{{.Task.Slot}}"))], [], 3600) == "Data: backup every 1h: b-*"


def test_a_synchronous_standby_is_named_as_such() -> None:
    existing = listed("a", BackupEvery=3600)
    existing["Pyswarm"]["Settings"] = {"Standby": 1, "IsSynchronous": True}
    assert protection_line([service(mount("a"), mount("b", standby="SYNC"))], [existing], 3600) == (
        "Data: synchronous standby and backup every 1h: a, b"
    )


def test_a_path_goes_by_the_record_that_contains_it() -> None:
    binds = [{"Type": "bind", "Source": path} for path in ("/srv/a/db/", "/srv/a/link", "/mnt/nas", "/var/log/a")]
    specs = [service(*binds, mount("bound", type="none", o="bind", device="/srv/a"))]
    uses = {"/srv/a": PathUse(), "/srv/a/db": PathUse(), "/mnt/nas": PathUse(share="nas:/")}
    assert protection_line(specs, [listed("/srv/a", BackupEvery=3600)], 3600, uses) == (
        "Data: backup every 1h if not above 20 GB: /srv/a; no copy on another host: /srv/a/link, /var/log/a "
        "('pyswarm status' says what to do)"
    )


def test_no_default_backup_is_promised_for_earlier_data_of_unknown_size() -> None:
    volumes = [
        listed(name, BackupEvery=3600) for name in ("/srv/library", "moved-in", "saved", "scheduled", "new")
    ]
    _, moved_in, saved, scheduled, _ = volumes
    moved_in["Labels"] = saved["Labels"] = scheduled["Labels"] = None
    saved["Pyswarm"]["LastBackupAt"] = "2025-01-01T00:00:00Z"
    scheduled["Pyswarm"]["Settings"] = {"BackupEvery": 3600}
    assert protection_line([service()], volumes, 3600) == (
        "Data: backup every 1h: new, saved, scheduled; backup every 1h if not above 20 GB: /srv/library, moved-in"
    )
