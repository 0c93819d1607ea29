"""What ``swarm create``, ``node add`` and ``swarm upgrade`` do to which host. ``tests/systemd`` has real hosts."""

import re
from dataclasses import replace
from pathlib import Path

import click
import pytest
from support.fake_ssh_hosts import FakeHost, FakeSwarm
from support.pages import ROOT, commands, section
from support.provision import engine_of, node

from pyswarm.cli.provision import add, create, members, ports, upgrade
from pyswarm.cli.provision.release import Release
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.compatibility import previous_release

Capture = pytest.CaptureFixture[str]


@pytest.fixture
def swarm() -> FakeSwarm:
    return FakeSwarm()


@pytest.fixture
def hosts(swarm: FakeSwarm, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[FakeHost]:
    """Five clean hosts. The first is the current context."""
    hosts = [FakeHost(number, swarm) for number in range(1, 6)]
    monkeypatch.setenv("PATH", "")  # so that no ssh can run
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setattr("pyswarm.cli.provision.hosts.SshHost", {each.name: each for each in hosts}.get)
    monkeypatch.setattr("pyswarm.cli.provision.hosts.examine", FakeHost.examine)
    monkeypatch.setattr("pyswarm.cli.api.client.Client", lambda _host: hosts[0])
    monkeypatch.setattr(create, "_use_context", lambda _name, _url: None)
    monkeypatch.setattr(ports, "_check", lambda *_args, **_options: None)  # tests/integration/test_port_probes.py
    monkeypatch.setattr(add, "read_local_token", lambda: hosts[0].token)
    monkeypatch.setattr(members, "read_unlock_key", lambda: "key")
    for module in (add, create, upgrade):
        monkeypatch.setattr(module, "own_release", lambda: Release("pyswarm.whl", b"", b""))
    return hosts


def run(command: click.Command, hosts: list[FakeHost], *options: str) -> None:
    command.main([*options, *(each.name for each in hosts)], standalone_mode=False)


@pytest.mark.parametrize(("options", "managers"), [((), 3), (("--managers", "1"), 1), (("--managers", "2"), 2)])
def test_the_first_hosts_become_managers_and_the_others_workers(
    options: tuple[str, ...], managers: int, hosts: list[FakeHost], swarm: FakeSwarm, capsys: Capture
) -> None:
    run(create.create, hosts, *options)
    assert [each.role for each in hosts] == ["manager"] * managers + ["worker"] * (5 - managers)
    assert swarm.spec["Pyswarm"]["Encrypted"] is True
    assert swarm.spec["Pyswarm"]["VolumeBackupEvery"] == 3600
    assert [each.token for each in hosts] == [hosts[0].token] * 5 != [""] * 5
    assert ("tolerate no more failures" in capsys.readouterr().err) == (managers == 2)


def test_the_readmes_command_makes_the_swarm_that_it_describes(hosts: list[FakeHost], swarm: FakeSwarm) -> None:
    argv = next(commands(section(ROOT / "README.md", "## To production")))
    assert argv[:2] == ["swarm", "create"]
    create.create.main(argv[2:], standalone_mode=False)
    assert [each.role for each in hosts] == ["manager"] * 3 + [""] * 2
    assert (swarm.spec["Pyswarm"]["Encrypted"], swarm.spec["Pyswarm"]["VolumeBackupEvery"]) == (True, 3600)
    assert argv[-1] in str(swarm.spec)


def test_projects_of_docker_compose_are_listed_with_the_options_that_they_were_given(
    hosts: list[FakeHost], swarm: FakeSwarm, capsys: Capture
) -> None:
    def container(project: str, files: str, env_file: str = "") -> dict[str, object]:
        labels = {
            "": project,
            ".working_dir": "/opt/my app",
            ".config_files": files,
            ".environment_file": env_file,
        }
        labels = {f"com.docker.compose.project{key}": value for key, value in labels.items()}
        labels["com.docker.compose.config-hash"] = "0"
        return {"Id": "1", "Name": "c", "State": "running", "Labels": labels}

    shop, blog = (
        container("shop", "/opt/my app/compose.yaml"),
        container("blog", "/etc/a b.yml,/opt/my app/c.yml", "/e"),
    )
    swarm.foreign = [
        {"Id": "id1", "Hostname": "h1", "Containers": [shop, shop, container("", "")]},
        {"Id": "id2", "Hostname": "h2", "Containers": [blog]},
    ]
    run(create.create, hosts[:1])
    listed = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines() if "--move-in" in line]
    assert listed == [
        "h1 /opt/my app pyswarm compose -p shop -f compose.yaml up --move-in",
        "h2 /opt/my app pyswarm compose -p blog -f '/etc/a b.yml' -f c.yml --env-file /e --project-directory . "
        "up --move-in",
    ]
    run(add.add, hosts[1:2])
    printed = capsys.readouterr()
    assert (printed.out, "-p blog" in printed.err, "-p shop" in printed.err) == ("h2\n", True, False)


def test_opting_out_holds_for_hosts_that_come_later(hosts: list[FakeHost], swarm: FakeSwarm) -> None:
    for each in hosts:
        each.facts = replace(each.facts, can_encrypt=False)
    run(create.create, hosts[:1], "--encrypted=false", "--metrics-token=false", "--volume-backup-every=0")
    run(create.create, hosts[:2])
    run(add.add, hosts[2:3])
    assert not swarm.spec["Pyswarm"].keys() & {"Encrypted", "VolumeBackupEvery"}
    assert [(each.role, each.token) for each in hosts[:3]] == [("manager", ""), ("worker", ""), ("worker", "")]


@pytest.mark.parametrize(
    ("option", "present"),
    [
        ("--encrypted=false", "--encrypted=true"),
        ("--metrics-token=false", "--metrics-token=true"),
        ("--advertise-addr=eth1", "--advertise-addr=192.0.2.1"),
        ("--default-addr-pool=10.9.0.0/16", "--default-addr-pool=10.0.0.0/8"),
    ],
)
def test_a_repeated_create_refuses_options_that_contradict_the_swarm(
    option: str, present: str, hosts: list[FakeHost], capsys: Capture
) -> None:
    run(create.create, hosts[:1])
    with pytest.raises(CliError, match="nothing was changed"):
        run(create.create, hosts[:2], option)
    assert f"the swarm exists already, with {present}:" in capsys.readouterr().err
    assert hosts[1].installations == 0
    run(create.create, hosts[:2], present, "--advertise-addr=eth0")
    assert hosts[1].role == "worker"


@pytest.mark.parametrize("is_terminal", [True, False])
def test_the_recovery_key_is_shown_on_a_terminal_only(
    is_terminal: bool, hosts: list[FakeHost], capsys: Capture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sys.stdout.isatty", lambda: is_terminal)
    for command in (create.create, upgrade.upgrade):
        run(command, hosts[:1])
        printed = "".join(capsys.readouterr())
        assert ("PYSWARM-RECOVERY-" in printed, "pyswarm backup key" in printed) == (is_terminal, not is_terminal)


def test_create_says_who_is_told_of_problems(swarm: FakeSwarm, hosts: list[FakeHost], capsys: Capture) -> None:
    with pytest.raises(CliError, match="invalid URL"):
        run(create.create, hosts[:1], "--notify", "ops@example.org")
    assert not swarm.nodes
    run(create.create, hosts[:1])
    assert "Nobody is told" in capsys.readouterr().out
    run(create.create, hosts[:1], "--notify", "ntfy://ops.test/s3cret")
    printed = "".join(capsys.readouterr())
    assert ("Problems are sent to: default" in printed, "s3cret" in printed) == (True, False)
    assert swarm.notify_urls == {"default": "ntfy://ops.test/s3cret"}


def test_an_invalid_mail_address_is_the_users_error(hosts: list[FakeHost]) -> None:
    with pytest.raises(CliError, match="invalid --acme-email"):
        run(create.create, hosts[:1], "--acme-email", "nonsense")


def test_a_worker_whose_manager_is_unreachable_is_not_told_to_leave(
    hosts: list[FakeHost], capsys: Capture
) -> None:
    run(create.create, hosts[:2])
    hosts[0].is_reachable = False
    with pytest.raises(CliError, match=r"because of root@h1$"):
        run(create.create, hosts[:2])
    assert "swarm leave" not in capsys.readouterr().err


def test_an_invalid_configuration_of_a_member_is_named(hosts: list[FakeHost], capsys: Capture) -> None:
    run(create.create, hosts[:1])
    hosts[0].facts = replace(hosts[0].facts, config=b"mtu = ")
    with pytest.raises(CliError, match="nothing was changed"):
        run(create.create, hosts[:2])
    assert "pyswarmd.toml is invalid" in capsys.readouterr().err


@pytest.mark.parametrize("option", ["--metrics-token=true", "--metrics-token=false"])
def test_a_host_that_keeps_its_token_file_is_named(option: str, hosts: list[FakeHost], capsys: Capture) -> None:
    hosts[1].facts = replace(hosts[1].facts, config=b'metrics-token-file = "/srv/token"')
    run(create.create, hosts[:2], option)
    assert 'root@h2: warning: it keeps metrics-token-file = "/srv/token"' in capsys.readouterr().err


def test_a_host_is_added_as_a_worker_and_promoted_without_another_installation(hosts: list[FakeHost]) -> None:
    run(create.create, hosts[:1])
    run(add.add, hosts[1:2])
    assert (hosts[1].role, hosts[1].token) == ("worker", hosts[0].token)
    run(add.add, hosts[1:2], "--role=manager")
    assert (hosts[1].role, hosts[1].installations) == ("manager", 1)


def test_a_host_is_added_while_a_manager_is_down_but_not_if_only_it_cannot_reach_one(
    hosts: list[FakeHost], swarm: FakeSwarm
) -> None:
    run(create.create, hosts[:3])
    hosts[3].findings = ["broken: the manager at 192.0.2.3:2377 does not answer (timeout): is it up?"]
    with pytest.raises(CliError, match="the node is not ready"):
        run(add.add, hosts[3:4])
    swarm.nodes["id3"] = node(3, "down", "unreachable")
    run(add.add, hosts[3:4])
    assert hosts[3].role == "worker"


def test_a_manager_is_unlocked_after_its_upgrade_has_failed(hosts: list[FakeHost], swarm: FakeSwarm) -> None:
    run(create.create, hosts[:4])
    swarm.spec["EncryptionConfig"]["AutoLockManagers"] = True
    hosts[1].installation_fails = True
    with pytest.raises(CliError, match="the upgrade has stopped, because of root@h2"):
        run(upgrade.upgrade, [])
    assert [each.installations for each in hosts] == [2, 2, 1, 2, 0]
    assert not any(each.is_locked for each in hosts)


def refusal(command: click.Command, named: list[FakeHost]) -> str:
    with pytest.raises(CliError, match=r"^nothing was changed") as refused:
        run(command, named)
    return str(refused.value)


@pytest.mark.parametrize("state", ["ready", "down", "unknown"])
@pytest.mark.parametrize("number", [1, 5, 9])
def test_no_host_is_changed_while_any_node_is_older_than_the_previous_release(
    hosts: list[FakeHost], swarm: FakeSwarm, number: int, state: str
) -> None:
    run(create.create, hosts[:4])
    swarm.nodes["id4"]["Description"]["Engine"] = engine_of(number)
    swarm.nodes["id4"]["Status"]["State"] = state
    hosts[3].is_reachable = state == "ready"
    way = "0.10" if number == 9 else "0.9 and then to 0.10"
    for command, named in ((upgrade.upgrade, []), (upgrade.upgrade, hosts[:1]), (add.add, hosts[4:])):
        said = refusal(command, named)
        assert f"h4 runs pyswarm 0.{number}: upgrade the swarm to {way} first" in said
        assert "git checkout a8691a2c && pipx install --force . && pyswarm swarm upgrade root@h4'" in said
        assert "'git checkout - && pipx install --force . && pyswarm swarm upgrade'" in said
        assert ("'pyswarm node rm h4'" in said) == (state == "down")
    assert [each.installations for each in hosts] == [1, 1, 1, 1, 0]


def test_each_release_on_the_way_upgrades_only_the_hosts_that_are_older(
    hosts: list[FakeHost], swarm: FakeSwarm
) -> None:
    run(create.create, hosts[:3])
    swarm.nodes["id2"]["Description"]["Engine"] = engine_of(9)
    swarm.nodes["id3"]["Description"]["Engine"] = engine_of(5)
    assert re.findall("'(git .*?)'", refusal(upgrade.upgrade, [])) == [
        "git checkout 5542d402 && pipx install --force . && pyswarm swarm upgrade root@h3",
        "git checkout - && git checkout a8691a2c && pipx install --force . "
        "&& pyswarm swarm upgrade root@h2 root@h3",
        "git checkout - && pipx install --force . && pyswarm swarm upgrade",
    ]


def test_a_repeated_create_adds_no_host_to_an_older_swarm(hosts: list[FakeHost]) -> None:
    run(create.create, hosts[:1])
    hosts[0].facts = replace(hosts[0].facts, release="0.5.0")
    assert "h1 runs pyswarm 0.5.0" in refusal(create.create, hosts[:2])
    assert hosts[1].installations == 0


def test_the_way_through_the_previous_release_names_hosts_whose_addresses_are_not_stored(
    hosts: list[FakeHost], swarm: FakeSwarm
) -> None:
    run(create.create, hosts[:2])
    for each in swarm.nodes.values():
        each["Description"]["Engine"], each["Spec"]["Labels"] = engine_of(9), {}
    assert refusal(upgrade.upgrade, []).count("swarm upgrade root@192.0.2.1 root@192.0.2.2'") == 2
    assert refusal(upgrade.upgrade, hosts[:2]).count("swarm upgrade root@h1 root@h2'") == 2


def test_the_previous_release_and_a_node_that_has_never_reported_do_not_stop_an_upgrade(
    hosts: list[FakeHost], swarm: FakeSwarm
) -> None:
    run(create.create, hosts[:2])
    for each, release, number in ((hosts[0], "0.10.0", 10), (hosts[1], "0.11.0", 11)):
        each.facts = replace(each.facts, release=release)
        swarm.nodes[each.examine().node_id]["Description"]["Engine"] = engine_of(number)
    swarm.nodes["id3"] = node(3, "down")
    run(upgrade.upgrade, hosts[:2])
    assert [each.installations for each in hosts[:2]] == [2, 2]


def test_the_install_script_has_the_same_table_of_releases() -> None:
    table = " ".join(f"{release}:{commit}" for release, commit in previous_release.RELEASES.items())
    assert f"readonly RELEASES=({table})" in (ROOT / "deploy/install.sh").read_text().splitlines()
    assert previous_release.release_of(previous_release.FORMAT) == previous_release.VERSION
