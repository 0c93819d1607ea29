"""A project with PostgreSQL and uploads fails over twice, for an admin who pastes the suggested commands."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from support import debian_image, postgres
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.volume_commands import inside, pyswarm
from support.webhook_receiver import webhook_at
from systemd.hosts import netns_of

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800)]

UPLOADS = "/srv/shop/uploads"
_TIMEOUT_S = 300.0
#: The server begins late, as after a long replay of its log.
_DATABASE = f"""{postgres.ENV}
if [ ! -d $PGDATA ]; then
  chown postgres /data
  {postgres.AS_POSTGRES} initdb --no-sync --locale=C --wal-segsize=1
  echo 'host all all all trust' >> $PGDATA/pg_hba.conf
  echo 'create table orders (name text)' | {postgres.AS_POSTGRES} postgres --single postgres
fi
rm -f $PGDATA/postmaster.pid
sleep 8
exec {postgres.AS_POSTGRES} postgres -c listen_addresses='*' -k /tmp
"""
_PSQL = "/usr/lib/postgresql/15/bin/psql --host=db --username=postgres -At"
_ORDERS = "select name from orders order by ctid"
#: The swarm tries to back up restored data. Without a schedule it may not pause a database that has started again.
_BACKUP_FAILED = "The backup of volume .* on h2 has failed"
_PROJECT = {
    "services": {
        "db": {
            "image": debian_image.NAME,
            "command": ["sh", "-ec", _DATABASE.replace("$", "$$")],
            "restart": "always",
            "stop_signal": "SIGINT",
            "volumes": ["data:/data"],
            "healthcheck": {
                "test": "/usr/lib/postgresql/15/bin/pg_isready --host=127.0.0.1 --timeout=20",
                "interval": "3s",
                "retries": 60,
            },
        },
        # It exits if it cannot connect to the database, or loses its connection.
        "app": {
            "image": debian_image.NAME,
            "command": f"{_PSQL} -c 'select pg_sleep(86400)'",
            "init": True,
            "restart": "on-failure:2",
            "depends_on": {"db": {"condition": "service_healthy"}},
            "volumes": [f"{UPLOADS}:/uploads"],
        },
    },
    "volumes": {"data": {}},
}


class Shop:
    """The project, and the notifications that its admin has got. Prints all that the admin reads."""

    def __init__(self, swarm: Cluster, file: Path) -> None:
        self.swarm, self._file = swarm, file
        self.notifications: list[Any] = []
        file.write_text(yaml.safe_dump(_PROJECT))

    def run(self, line: str, exit_codes: tuple[int, ...] = (0,)) -> str:
        """Pastes a line into a shell, agrees if the command asks, and returns its output."""
        done = self.swarm.lab.sh("h1", "sh", "-c", f"echo y | {line} 2>&1", check=False, timeout_s=_TIMEOUT_S)
        print(f"$ {line}\n{done.stdout}", flush=True)
        assert done.returncode in exit_codes
        return done.stdout

    def compose(self, arguments: str) -> None:
        self.run(f"pyswarm compose -p shop -f {self._file} {arguments}")

    def order(self, name: str) -> None:
        """Stores an order in the database, and its attachment among the uploads."""
        insert = f"insert into orders values ('{name}')"  # noqa: S608 - the test's own text
        inside(self.swarm, "shop_app", f'{_PSQL} -c "{insert}" && echo {name} >> /uploads/names; sync /uploads/*')

    def check(self, host: str, *orders: str) -> None:
        """Asserts that the project runs on a host, with these orders and their attachments, and that no task of
        the application has ended for lack of its database.
        """
        assert {self.swarm.wait_running(name, 1, _TIMEOUT_S)[0].node for name in ("shop_db", "shop_app")} == {host}
        rows = inside(self.swarm, "shop_app", f"{_PSQL} -c '{_ORDERS}'")
        attachments = inside(self.swarm, "shop_app", "cat /uploads/names")
        assert tuple(rows.split()) == tuple(attachments.split()) == orders
        errors = self.run("pyswarm service ps --no-trunc --format '{{.CurrentState}} {{.Error}}' shop_app")
        assert not re.search(r"exit \([12]\)", errors)

    def problems(self) -> list[Any]:
        done = self.swarm.lab.sh("h1", "pyswarm", "status", "--format", "json", check=False)
        return list(json.loads(done.stdout)["Problems"])

    def in_status(self, title: str) -> Any:
        """Waits until the status has one problem with a matching title, and returns that problem."""
        (problem,) = wait_until(lambda: matching(self.problems(), title), _TIMEOUT_S, title, interval_s=3.0)
        assert f"  $ {problem['Commands'][0]}\n" in self.run("pyswarm status", (0, 1))
        return problem

    def announced(self, title: str, event: str = "problem") -> Any:
        """Waits for a notification with a matching title, and returns the latest such notification."""

        def find() -> list[Any]:
            return matching([each for each in self.notifications if each["Event"] == event], title)

        return wait_until(find, _TIMEOUT_S, f"the notification '{event}: {title}'", interval_s=1.0)[-1]

    def lose(self, host: str, number: int) -> None:
        """Switches a host off, with one new order that is in a backup and one that is not."""
        self.order(f"saved-{number}")
        self.compose("backup")
        self.order(f"unsent-{number}")
        self.swarm.lab.off(host)

    def fail_over(self, problem: Any) -> None:
        assert re.search(rf"loses up to .* of writes to (?=.*shop_data)(?=.*{UPLOADS})", problem["LastResort"])
        (command,) = problem["Commands"]
        self.run(command)

    def restore_unsent(self, problem: Any) -> None:
        assert "undoes all writes since the failover" in problem["Remedy"]
        (command,) = problem["Commands"]
        self.run(command)

    def make_up_for_failed_backups(self) -> None:
        for problem in matching(self.problems(), _BACKUP_FAILED):
            assert "may be paused" in problem["Remedy"]
            (command,) = problem["Commands"]
            self.run(command)


def matching(entries: list[Any], title: str) -> list[Any]:
    return [each for each in entries if re.fullmatch(title, each["Title"])]


def unsent_on(host: str) -> str:
    return f"Project shop may lack writes that are only on {host}"


@pytest.fixture
def shop(tmp_path: Path) -> Iterator[Shop]:
    """Only the two workers take tasks, so the second failover leads back to the host with outdated data."""
    require_binary("restic", "rsync")
    with Cluster.on_a_new_lab("story", hosts=3, managers=1, default_backups=False) as swarm:
        made, lab = Shop(swarm, tmp_path / "compose.yaml"), swarm.lab
        postgres.import_image(swarm, ("h2", "h3"))
        lab.sh("h2", "sh", "-ec", f"mkdir -p {UPLOADS}; touch {UPLOADS}/names")
        with webhook_at(lab.ip("h1"), netns_of(lab.netns("h1")), made.notifications.append) as url:
            pyswarm(swarm, "notify", "add", "ops", url)
            for host in ("h1", "h3"):
                pyswarm(swarm, "node", "update", "--availability", "pause", host)
            made.compose("up --wait --pull never")
            pyswarm(swarm, "node", "update", "--availability", "active", "h3")
            yield made


def test_two_failovers_and_the_return_of_their_unsent_data(shop: Shop) -> None:
    shop.lose("h2", 1)
    shop.in_status("Node h2 is down")
    shop.fail_over(shop.announced("Node h2 is down"))
    shop.check("h3", "saved-1")
    shop.swarm.lab.up(3)
    (first_offer,) = shop.announced(unsent_on("h2"))["Commands"]
    assert shop.in_status(unsent_on("h2"))["Commands"] == [first_offer]

    shop.lose("h3", 2)
    shop.fail_over(shop.in_status("Node h3 is down"))
    shop.check("h2", "saved-1", "saved-2")
    shop.swarm.lab.up(3)
    assert shop.in_status(unsent_on("h3"))["Commands"] == shop.announced(unsent_on("h3"))["Commands"]

    shop.restore_unsent(shop.announced(unsent_on("h3")))
    shop.check("h2", "saved-1", "saved-2", "unsent-2")
    shop.make_up_for_failed_backups()
    assert shop.in_status(unsent_on("h2"))["Commands"] == shop.announced(unsent_on("h2"))["Commands"]

    # The second failover has moved the uploads on h2 aside, and the first command still means them.
    shop.run(first_offer)
    shop.check("h2", "saved-1", "unsent-1")
    shop.make_up_for_failed_backups()
    shop.run("pyswarm status")
    assert not matching(shop.problems(), unsent_on("h[23]"))
    assert shop.announced(unsent_on("h3"), "resolved")["Text"] == ""
    true_titles = f"Node h[23] is down|{unsent_on('h[23]')}|{_BACKUP_FAILED}"
    assert matching(shop.notifications, true_titles) == shop.notifications
