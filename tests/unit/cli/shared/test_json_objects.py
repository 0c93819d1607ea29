"""The functions that treat all keys of a JSON object alike."""

import pytest

from pyswarm.cli.shared.json_objects import object_at, without_empty, without_keys, without_none


def test_keys_are_left_out_of_a_copy() -> None:
    fields = {"Init": False, "Replicas": 0, "Args": [], "User": None, "Dir": "/"}
    assert without_none(fields) == {"Init": False, "Replicas": 0, "Args": [], "Dir": "/"}
    assert without_empty(fields) == {"Dir": "/"}
    assert list(without_keys(fields, ["Args", "Other"])) == ["Init", "Replicas", "User", "Dir"]
    assert len(fields) == 5


def test_the_objects_on_a_path_are_added_where_they_are_missing_or_null() -> None:
    spec = {"Name": "web", "TaskTemplate": {"ForceUpdate": 1, "Resources": None}}
    object_at(spec, ("TaskTemplate", "Resources", "Limits"))["Pids"] = 5
    assert spec["TaskTemplate"] == {"ForceUpdate": 1, "Resources": {"Limits": {"Pids": 5}}}
    with pytest.raises(TypeError, match="not str"):
        object_at(spec, ["Name"])
