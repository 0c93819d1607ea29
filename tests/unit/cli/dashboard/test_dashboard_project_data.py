"""Which data the page of a project lists, and with which commands."""

from typing import Any

from pyswarm.cli.dashboard.project_data import data_items, volumes_of_project
from pyswarm.common.docker.labels import STACK_LABEL


def volume(name: str, stack: str = "", **extras: Any) -> Any:
    return {"Name": name, "Labels": {STACK_LABEL: stack}, "Pyswarm": {"NodeID": "n1", "Claims": [], **extras}}


DB = volume("db", "shop", BackupBytes=1, DisplayName="shop_db: /data")
KEPT = volume("db-replaced-20270102-030405", SetAside={"Name": "db"})


def test_a_project_has_its_labelled_its_used_and_its_former_data() -> None:
    used = volume("media", Claims=[{"ServiceID": "web"}], BackupBytes=9)
    assert volumes_of_project("shop", {"web"}, [KEPT, DB, used, volume("db", "blog")]) == [used, DB, KEPT]


def test_the_commands_depend_on_whether_the_volume_still_exists() -> None:
    def shown(*volumes: Any) -> list[tuple[str, str]]:
        items = data_items("shop", volumes, [{"Name": "db", "ID": "1f", "DiskBytes": 0}], {"n1": "h1"})
        return [(item["Title"], item["Command"]) for kind in items.values() for item in kind]

    assert shown(DB, KEPT) == [
        ("db: /data", "pyswarm volume backup h1/db"),
        ("db: /data", "pyswarm compose -p shop restore --replaced 20270102-030405"),
        ("db: /data", "pyswarm volume undelete --replace db@1f"),
    ]
    assert shown(KEPT) == [
        ("db", f"pyswarm volume backup h1/{KEPT['Name']}"),
        ("db", "pyswarm volume undelete db@1f"),
    ]


def test_volumes_that_were_deleted_together_return_together() -> None:
    trash: Any = [
        {"Name": "db", "ID": entry_id, "DiskBytes": 0} for entry_id in ("aaaaaa01", "aaaaaa02", "bbbbbb01")
    ]
    refs = [item["Command"].split()[3:] for item in data_items("shop", [], trash, {})["Trash"]]
    assert refs == [["db@aaaaaa01", "db@aaaaaa02"]] * 2 + [["db@bbbbbb01"]]

    trash[0] |= {"Deletion": "shop@aaaaaa-2", "DisplayName": "shop_db: /data"}
    item = data_items("shop", [], trash, {})["Trash"][0]
    assert (item["Title"], item["Command"]) == ("db: /data", "pyswarm volume undelete shop@aaaaaa-2")
