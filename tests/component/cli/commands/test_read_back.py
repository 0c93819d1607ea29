"""Whatever an ``update`` command sets can be read back."""

from pathlib import Path
from unittest import mock

from support.command_tree import all_commands, options_of
from support.simulated.world import simulated_swarm

#: For each command: the command that reads, and each option with a text that it makes that command print.
SETTINGS = {
    "swarm update": ("info", {
        "--access-log": "Access Log: true",
        "--acme-directory https://ca.test/dir": "https://ca.test/dir",
        "--acme-email ann@shop.test": "ann@shop.test",
        "--allow privileged,device": "privileged",
        "--allow-on device:node.labels.gpu==1": "gpu==1",
        "--cert-expiry 100h": "100h",
        "--dispatcher-heartbeat 7s": "7s",
        "--drill-every 1w": "Drills: every 7d",
        "--image-check-every 12h": "Image Checks: every 12h",
        "--encrypted": "Encrypted: true",
        "--ipv6-ports": "IPv6 Ports: true",
        "--large-backups hosts": "Large Backups: hosts",
        "--log-driver local": "Log Driver: local",
        "--log-opt max-size=1m --log-driver local": "max-size",
        "--max-snapshots 3": "Retain: 3",
        "--saved-logs 2d": "Saved Logs: 2d",
        "--snapshot-interval 777": "Interval: 777",
        "--task-history-limit 9": "Limit: 9",
        "--trusted-proxy " + ",".join(f"192.0.2.{host}/32" for host in range(9)): "192.0.2.8",
        "--volume-backup-every 1d12h": "every 36h",
        "--volume-trash 2w": "Trash: 14d",
        "--autolock": "Autolock Managers: true",
    }),
    "user update ann": ("user ls --format json", {
        "--role operator": "operator",
        "--stack blog,shop": "blog,shop",
        "--allow bind,exec": "bind,exec",
        "--domain shop.test": "shop.test",
        "--secret mail_key": "mail_key",
        "--config mail_conf": "mail_conf",
        "--volume-allowance 3g": "3GiB",
    }),
    "node update h2": ("node inspect h2", {
        "--label-add disk=ssd": '"disk": "ssd"',
        "--drain-order start-first": "start-first",
        "--availability pause": '"pause"',
    }),
    "volume update app_data": ("volume inspect app_data", {
        "--cache 1": '"IsCache": true',
        "--backup-max-pause 9s --cache f": '"BackupMaxPause": 9',
        "--backup-every 1w": '"BackupEvery": 604800',
        "--backup-keep 3d": '"3d"',
        "--size 1g": '"SizeBytes": 1073741824',
        "--standby 1": '"Standby": 1',
    }),
}  # fmt: skip
#: The options that store nothing, and the heartbeat's URL, which is a credential.
NOT_SHOWN = "--detach --quiet --wait --move-data --renew --output --disallow --label-rm --heartbeat-url"
#: These need a CA, a store, a file system or a second manager, which this swarm lacks.
NOT_TRIED = "--acme-ca --external-ca --backup-to --fs --role"


def test_every_setting_has_a_row() -> None:
    rows = {" ".join(line.split()[:2]): settings for line, (_, settings) in SETTINGS.items()}
    # The others change a spec, which `inspect` prints whole.
    others = {path for path in all_commands() if path.endswith(" update")} - set(rows)
    assert others == {f"{noun} update" for noun in ("service", "secret", "config", "network", "compose", "stack")}
    for path, settings in rows.items():
        names = {name for name, option in options_of(path).items() if not option.hidden}
        assert names <= set(" ".join([*settings, NOT_SHOWN, NOT_TRIED]).split()), path


def test_settings_are_read_back(tmp_path: Path) -> None:
    with simulated_swarm(tmp_path, 1, mock.Mock()) as world:

        def run(line: str) -> str:
            outcome = world.pyswarm(*line.split())
            assert outcome.is_ok, f"{line}: {outcome.output}"
            return outcome.output

        world.write_project(
            {"db": {"image": "db:1", "pull_policy": "never", "volumes": ["data:/data"]}}, {"data": {}}
        )
        run("compose up")
        run("user create ann --role viewer")
        for update, (read, settings) in reversed(SETTINGS.items()):
            before = run(read)
            for option, shown in settings.items():
                run(f"{update} {option}")
                assert shown not in before, option
                assert shown in run(read), option
