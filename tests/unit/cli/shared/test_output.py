"""Tables, sorting, filters and escaped texts on the command line."""

import json

import pytest

from pyswarm.cli.shared import key_values, output
from pyswarm.cli.shared.display import Display
from pyswarm.cli.shared.errors import CliError, ReportedError, UsageError
from pyswarm.cli.specs import networks


def test_columns_are_padded_as_docker_pads_them(capsys: pytest.CaptureFixture[str]) -> None:
    rows = [{"ID": "1", "Name": "a-name-of-some-length", "Ports": ""}, {"ID": "22", "Name": "b", "Ports": ""}]
    output.list_rows(rows, {"ID": "ID", "Name": "NAME", "Ports": "PORTS"}, None, ["ID", "Name", "Ports"])
    assert capsys.readouterr().out == (
        "ID        NAME                    PORTS\n"
        "1         a-name-of-some-length   \n"
        "22        b                       \n"
    )


def test_a_table_template_has_headings_and_a_plain_one_has_none(capsys: pytest.CaptureFixture[str]) -> None:
    columns = {"ID": "ID", "Name": "NAME"}
    output.list_rows([{"ID": "1", "Name": "web"}], columns, r"table {{.Name}}\t{{.ID}}", ["ID"])
    output.list_rows([{"ID": "1", "Name": "web"}], columns, "{{.Name}}={{.ID}}", ["ID"])
    output.list_rows([{"ID": "1", "Name": "web"}], columns, "json", ["ID"])
    assert capsys.readouterr().out == 'NAME      ID\nweb       1\nweb=1\n{"ID":"1","Name":"web"}\n'


def test_an_unknown_column_is_named() -> None:
    with pytest.raises(CliError, match="Banana"):
        output.list_rows([], {"ID": "ID"}, "{{.Banana}}", ["ID"])


def test_names_sort_by_their_numbers() -> None:
    assert sorted(["web.10", "web.9", "db.1"], key=output.natural) == ["db.1", "web.9", "web.10"]


def test_filter_options_are_parsed() -> None:
    assert output.parse_filters(["name=web", "label=a=b", "name=db"]) == {"name": ["web", "db"], "label": ["a=b"]}
    with pytest.raises(UsageError, match="banana"):
        output.parse_filters(["banana"])


def test_network_options_are_parsed_in_short_and_long_form() -> None:
    assert networks.network_option("app") == ("app", (), {}, None)
    assert networks.network_option("name=app,alias=x,alias=y,ip=10.1.0.9") == ("app", ("x", "y"), {}, "10.1.0.9")
    options = {"a": "b=c", "d": ""}
    assert networks.network_option("name=app,driver-opt=a=b=c,driver-opt=d=") == ("app", (), options, None)
    for wrong in ("name=app,driver-opt=a", "name=app,driver-opt==b", "name=app,driver-opt"):
        with pytest.raises(UsageError, match="invalid key value pair format"):
            networks.network_option(wrong)
    for wrong in ("alias=x", "name=app,alias=", "name=app,colour=red", "name=app,ip=", "name=app,ip=1,ip=2"):
        with pytest.raises(UsageError, match=r'invalid argument ".*" for "--network" flag'):
            networks.network_option(wrong)


def test_variables_without_a_value_take_it_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HERE", "1")
    monkeypatch.delenv("GONE", raising=False)
    assert key_values.environment(("A=1", "HERE", "GONE", "B=")) == ["A=1", "HERE=1", "B="]


def test_control_characters_in_texts_of_other_hosts_are_escaped(capsys: pytest.CaptureFixture[str]) -> None:
    evil = "h1\x1b[2J\x9b1m\nh2 \u202e\ud800"
    written = "h1\\u001b[2J\\u009b1m\\u000ah2 \\u202e\\ud800"
    columns = {"Hostname": "HOSTNAME", "ID": "ID"}
    output.list_rows([{"Hostname": evil, "ID": "1"}], columns, None, ["ID", "Hostname"])
    assert capsys.readouterr().out.splitlines()[1:] == [f"1         {written}"]
    output.list_rows([{"Hostname": evil, "ID": "1"}], columns, "{{.Hostname}}", ["ID"])
    assert capsys.readouterr().out == written + "\n"
    output.inspect(["x"], lambda _ref: {"Hostname": evil}, None, "node")
    assert json.loads(capsys.readouterr().out) == [{"Hostname": evil}]
    with pytest.raises(ReportedError):
        output.fail_with(["\x1b[2J"])
    assert capsys.readouterr().err == "\\u001b[2J\n"
    display = Display(quiet=False)
    display.set("1/1", "\x1b[2J\nx")
    assert capsys.readouterr().out == "1/1: \\u001b[2J\\u000ax\n"


_INSPECTED = {
    "node": {"ManagerStatus": {"Addr": "h2:2377"}, "Status": {"State": "ready"}, "Spec": {"Labels": {}}},
    "service": {"Spec": {"TaskTemplate": {"ContainerSpec": {"Mounts": [{"Target": "/a"}]}, "Placement": {}}}},
    "task": {"Status": {"Message": "started"}, "Spec": {"ContainerSpec": {"User": "app"}}},
}


@pytest.mark.parametrize(
    ("kind", "form", "expected"),
    [
        ("node", "{{.ManagerStatus.Leader}}", "false"),
        ("node", "{{with .ManagerStatus}}{{json .Leader}} {{eq .Leader false}}{{end}}", "false true"),
        ("node", "[{{.Status.Message}}]", "[]"),
        ("node", "{{json .ManagerStatus}}", '{"Addr":"h2:2377"}'),
        ("node", "{{.Spec.Labels.Leader}} {{.Slot}}", "<no value> <no value>"),
        ("service", "{{.Spec.TaskTemplate.Placement.Constraints}}", "[]"),
        ("service", "{{json .Spec.TaskTemplate.Placement.Constraints}}", "null"),
        ("service", "{{range .Spec.TaskTemplate.ContainerSpec.Mounts}}{{.ReadOnly}}{{end}}", "false"),
        ("service", '[{{index .Spec.TaskTemplate.ContainerSpec.Labels "a"}}]', "[]"),
        ("task", "{{.Slot}} [{{.NodeID}}{{.Status.Err}}]", "0 []"),
        ("task", "{{.Status.Message}} {{.Spec.ContainerSpec.User}}", "started app"),
    ],
)
def test_an_inspect_template_reads_omitted_fields_as_zero_values(
    capsys: pytest.CaptureFixture[str], kind: str, form: str, expected: str
) -> None:
    output.inspect([kind], _INSPECTED.get, form, kind)
    assert capsys.readouterr().out == expected + "\n"
