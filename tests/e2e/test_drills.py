"""Restore drills on real hosts, also of a project whose careless copy would harm the live project."""

import json
import re
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import yaml
from playwright.sync_api import expect
from support import debian_image, postgres
from support.browser import chromium, opened
from support.bystanders import bystanders
from support.cluster import Cluster
from support.dashboard import dashboard_of, visit
from support.env import require_binary, wait_until
from support.outside import Outside
from support.volume_commands import IDLE, inside, pyswarm
from support.webhook_receiver import webhook_at
from systemd.hosts import netns_of

from pyswarm.common.docker.ownership import KEEPER_PREFIX

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800)]

UPLOADS = "/srv/trial/uploads"
CHECK = "pyswarm.drill.check"
PORT = 8080
_TIMEOUT_S = 600.0
_DATABASE = f"""{postgres.ENV}
if [ ! -d $PGDATA ]; then
  chown postgres /data
  {postgres.AS_POSTGRES} initdb --no-sync --locale=C --wal-segsize=1 --pwfile=/run/secrets/password
  echo 'host all all all scram-sha-256' >> $PGDATA/pg_hba.conf
  echo 'create table orders (name text)' | {postgres.AS_POSTGRES} postgres --single postgres
fi
rm -f $PGDATA/postmaster.pid
touch /data/started-$(cat /proc/sys/kernel/random/uuid)
exec {postgres.AS_POSTGRES} postgres -c listen_addresses='*' -k /tmp
"""
_PSQL = "PGPASSWORD=$(cat /run/secrets/password) /usr/lib/postgresql/15/bin/psql --host=db --username=postgres -At"
_COUNT = f"{_PSQL} -c 'select count(*) from orders'"  # noqa: S608 - the test's own text
#: At its start, it writes to the uploads and sends its mails. Each process has a name of its own.
_WEB = """
import http.server, json, os, urllib.request, uuid
name = uuid.uuid4().hex
open(f"/uploads/started-{name}", "w").close()
for url in os.environ["MAIL_URLS"].split():
    try:
        urllib.request.urlopen(url, json.dumps({"Text": "a mail", "Notifications": [name]}).encode(), timeout=5)
    except OSError as exc:
        print("cannot send:", exc, flush=True)
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"It works {name}\\n".encode())
    def log_message(self, *_args):
        pass
http.server.ThreadingHTTPServer(("", 8000), Handler).serve_forever()
"""
#: The copy must have the data of the backup's time, and the cleaning job must not have deleted the stray upload.
_WEB_CHECK = f'test "$({_COUNT})" -le 1 && test -e /uploads/stray && test ! -e /uploads/later'
_CLEAN = f"for name in $(ls /uploads); do {_PSQL} -c 'table orders' | grep -qx $name || rm /uploads/$name; done"
_ASK = 'trap "exit 0" TERM; while :; do curl -sS -m 10 http://web:8000/ 2>&1; sleep 0.5; done'


def literal(text: str) -> str:
    return text.replace("$", "$$")


def trial_project(mail_urls: list[str]) -> dict[str, Any]:
    common = {"image": debian_image.NAME, "secrets": ["password"]}
    on_database = {"depends_on": {"db": {"condition": "service_healthy"}}, "volumes": [f"{UPLOADS}:/uploads"]}
    every_second = {"interval": "1s", "timeout": "30s", "start_period": "5m"}
    database = {
        "command": ["sh", "-ec", literal(_DATABASE)],
        "stop_signal": "SIGINT",
        "volumes": ["data:/data"],
        "healthcheck": {"test": "/usr/lib/postgresql/15/bin/pg_isready --host=127.0.0.1", **every_second},
        "deploy": {"labels": {CHECK: literal(f'n=$({_COUNT}); echo "$n orders"; test "$n" -gt 0')}},
    }
    web = {
        "command": ["python3", "-c", _WEB],
        "init": True,
        "environment": {"MAIL_URLS": " ".join(mail_urls)},
        "ports": [f"{PORT}:8000"],
        "networks": ["default", "edge"],
        "healthcheck": {"test": "curl -fs http://127.0.0.1:8000/", **every_second},
        "deploy": {"labels": {CHECK: literal(_WEB_CHECK)}},
    }
    clean = {"command": ["sh", "-ec", literal(_CLEAN)], "labels": {"pyswarm.schedule": "0 0 29 2 *"}}
    return {
        "services": {
            "db": common | database,
            "web": common | on_database | web,
            "clean": common | on_database | clean,
        },
        "volumes": {"data": {"name": "orders"}},
        "networks": {"edge": {"external": True}},
        "secrets": {"password": {"file": "password.txt"}},
    }


class Project:
    """A Compose project on the swarm. Prints all that its admin reads."""

    def __init__(self, swarm: Cluster, directory: Path, name: str) -> None:
        self.swarm, self.name, self._file = swarm, name, directory / "compose.yaml"

    def argv(self, *arguments: str) -> tuple[str, ...]:
        return ("pyswarm", "compose", "-p", self.name, "-f", str(self._file), *arguments)

    def compose(self, *arguments: str, exit_code: int = 0) -> str:
        done = self.swarm.lab.sh("h1", *self.argv(*arguments), check=False, timeout_s=_TIMEOUT_S)
        print(f"$ pyswarm compose {' '.join(arguments)}\n{done.stdout}{done.stderr}", flush=True)
        assert done.returncode == exit_code
        return done.stdout + done.stderr

    def up(self, content: dict[str, Any]) -> None:
        self._file.write_text(yaml.safe_dump(content))
        self.compose("up", "--wait", "--pull", "never")

    def drill(self, exit_code: int) -> str:
        """Runs a drill, asserts that it leaves nothing on any host, and returns its output."""
        before = engine_objects(self.swarm)
        output = self.compose("drill", exit_code=exit_code)
        assert engine_objects(self.swarm) <= before
        return output

    def warnings(self) -> list[str]:
        status = json.loads(self.swarm.lab.sh("h1", "pyswarm", "status", "--format", "json", check=False).stdout)
        return [problem["Title"] for problem in status["Problems"] if f"/drill/{self.name}/" in problem["ID"]]


def engine_objects(swarm: Cluster) -> set[str]:
    """Returns the containers, networks and volumes of all hosts, without the keepers of volumes."""
    found = set()
    for host in swarm.hosts:
        for listing in (("ps", "--all"), ("network", "ls"), ("volume", "ls")):
            found |= {f"{host}/{name}" for name in swarm.lab.docker(host, *listing, "--quiet").stdout.split()}
        keepers = swarm.lab.docker(host, "ps", "--all", "--quiet", f"--filter=name={KEEPER_PREFIX}").stdout.split()
        found -= {f"{host}/{keeper}" for keeper in keepers}
    return found


def notes_project(image: str, check: str) -> dict[str, Any]:
    service = {
        "image": image,
        "command": ["sh", "-c", f"[ -e /data/notes ] || head -c 1000000 /dev/urandom > /data/notes; {IDLE}"],
        "volumes": ["data:/data"],
        "healthcheck": {"test": "test -s /data/notes", "interval": "1s", "start_period": "1m"},
        "deploy": {"labels": {CHECK: check}},
    }
    return {"services": {"app": service}, "volumes": {"data": {}}}


@pytest.fixture(scope="module")
def swarm() -> Iterator[Cluster]:
    require_binary("restic", "rsync")
    with Cluster.on_a_new_lab("drill", hosts=2, managers=1, default_backups=False) as made, bystanders(made):
        yield made


def test_the_live_project_sees_nothing_of_its_drill_and_an_emptied_database_fails(
    swarm: Cluster, tmp_path: Path
) -> None:
    lab, trial, senders = swarm.lab, Project(swarm, tmp_path, "trial"), list[str]()
    postgres.import_image(swarm, swarm.hosts)
    lab.sh("h1", "sh", "-ec", f"mkdir -p {UPLOADS}; touch {UPLOADS}/stray")
    (tmp_path / "password.txt").write_text("sesame")
    pyswarm(swarm, "network", "create", "--driver=overlay", "edge")

    def order(name: str) -> None:
        insert = f"insert into orders values ('{name}')"  # noqa: S608 - the test's own text
        inside(swarm, "trial_web", f'{_PSQL} -c "{insert}" && touch /uploads/{name}')

    def live_data() -> list[str]:
        return [inside(swarm, "trial_web", f"{_COUNT}; ls /uploads"), inside(swarm, "trial_db", "ls /data")]

    with (
        closing(Outside(lab)) as outside,
        webhook_at(outside.addr, netns_of(lab.netns("sw")), senders.append) as on_the_outside,
        webhook_at(lab.ip("h2"), netns_of(lab.netns("h2")), senders.append) as on_the_drills_host,
    ):
        pyswarm(swarm, "node", "update", "--availability=pause", "h2")
        trial.up(trial_project([on_the_outside, on_the_drills_host]))
        pyswarm(swarm, "node", "update", "--availability=active", "h2")
        live_answer = outside.get(lab.ip("h1"), PORT).strip()
        # The same mails do get through from an ordinary network.
        assert senders == [live_answer.split()[-1]] * 2
        neighbour = ("--name=neighbour", "--network=edge", "--constraint=node.hostname==h2", debian_image.NAME)
        pyswarm(swarm, "service", "create", "--quiet", "--no-resolve-image", *neighbour, "sh", "-c", _ASK)
        order("first")
        trial.compose("backup")
        order("later")
        wait_until(lambda: live_answer in pyswarm(swarm, "service", "logs", "neighbour"), 60, "a first answer")
        data, starts = live_data(), swarm.started_at("h1")
        since = lab.sh("h1", "date", "+%s.%N").stdout.strip()

        visitors = outside.keep_asking([lab.ip("h1"), lab.ip("h2")], PORT, pause_s=0.1)
        output = trial.drill(0)
        assert list(visitors.stop()) == ["ok"], visitors.gaps
        assert "Restoring these backups on h2" in output
        for service in ("trial_db", "trial_web"):
            assert re.search(rf"{service} +healthy after \d+ s; its check passed", output)
        assert "The drill passed. Restored 2 of 2 volumes, started 2 of 2 services, 2 checks passed." in output
        assert (len(senders), live_data(), swarm.started_at("h1")) == (2, data, starts)
        answers = pyswarm(swarm, "service", "logs", "--raw", f"--since={since}", "neighbour")
        assert set(answers.splitlines()) == {live_answer}
        assert re.search(r"trial .* checked, \d{4}-", trial.compose("ls"))

        inside(swarm, "trial_web", f"{_PSQL} -c 'truncate orders'; rm /uploads/later")
        trial.compose("backup")
        output = trial.drill(1)
        assert re.search(r"trial_db +healthy after \d+ s; failed: its check exited with 1", output)
        assert "  0 orders\n" in output
        assert "1 check passed, 1 check failed." in output
        assert (trial.warnings(), len(senders)) == ([], 2)
    pyswarm(swarm, "service", "rm", "neighbour")
    trial.compose("down")


def test_a_damaged_backup_fails_the_drill_and_warns_at_once(swarm: Cluster, tmp_path: Path) -> None:
    notes = Project(swarm, tmp_path, "damaged")
    notes.up(notes_project("busybox:latest", "true"))
    (backup_id,) = re.findall(r"^[0-9a-z]{25}$", notes.compose("backup"), re.MULTILINE)
    packs = swarm.lab.datadir.glob("h*/pyswarm-volumes/backups/volumes/*/data/*/*")
    for pack in (pack for pack in packs if 1_000_000 < pack.stat().st_size < 1_010_000):
        pack.write_bytes(pack.read_bytes()[:100] + bytes(100) + pack.read_bytes()[200:])
    assert re.search(r"the drill failed: .*damaged_data", notes.drill(1))
    assert notes.warnings() == ["A drill could not restore the backups of project damaged"]
    wait_until(lambda: re.search(rf"{backup_id[:12]}.* damaged\b", pyswarm(swarm, "backup", "ls")), 120, "damage")
    notes.compose("backup")
    notes.drill(0)
    assert notes.warnings() == []
    notes.compose("down")


def test_a_missing_image_fails_the_drill(swarm: Cluster, tmp_path: Path) -> None:
    notes, lab = Project(swarm, tmp_path, "imageless"), swarm.lab
    # The host's last resort is the image's registry, which is a closed port of its own.
    image = "127.0.0.1:1/notes:1"
    lab.docker("h1", "create", "--name=base", "busybox:latest", "true")
    lab.docker("h1", "commit", "--change=ENV RELEASE=1", "base", image)
    lab.docker("h1", "rm", "base")
    lab.docker("h1", "save", "-o", f"{tmp_path}/notes.tar", image)
    lab.docker("h2", "load", "-i", f"{tmp_path}/notes.tar")
    notes.up(notes_project(image, "true"))
    notes.compose("backup")
    notes.compose("down")
    # The swarm saves the images of the present deployment and of the last healthy one before it. So it takes two
    # different deployments without the backup's image before the saved copy goes.
    notes.up(notes_project("busybox:latest", "true"))
    notes.up(notes_project("busybox:latest", "exit 0"))
    is_saved = f"grep -qsF {image} {lab.datadir}/*/pyswarm/agent/images/saved/*.image"
    wait_until(lambda: lab.sh("h1", "sh", "-c", is_saved, check=False).returncode, 180, "no saved copy", 1.0)
    for host in swarm.hosts:
        lab.docker(host, "image", "rm", "--force", image)
    assert f"the drill failed: imageless_app: No such image: {image}" in notes.drill(1)
    notes.compose("down")


def test_a_drill_outlasts_its_manager_and_ctrl_c_leaves_nothing(swarm: Cluster, tmp_path: Path) -> None:
    notes, lab = Project(swarm, tmp_path, "slow"), swarm.lab
    notes.up(notes_project("busybox:latest", "sleep 1000"))
    notes.compose("backup")
    before = engine_objects(swarm)

    def wait_for_the_check() -> None:
        def is_checking() -> bool:
            return "check of slow_app" in lab.sh("h1", "pyswarm", "operation", "ls", check=False).stdout

        wait_until(is_checking, 300, "the check runs", interval_s=2)

    with lab.popen("h1", "sh", "-c", f'echo $$ > {tmp_path}/pid; exec "$@"', "sh", *notes.argv("drill")) as client:
        wait_for_the_check()
        copy = engine_objects(swarm) - before
        lab.kill("h1", "manager")
        wait_for_the_check()
        assert copy
        assert engine_objects(swarm) - before == copy
        lab.sh("h1", "sh", "-c", f"kill -INT $(cat {tmp_path}/pid)")
        assert client.wait(_TIMEOUT_S) == 130
    assert engine_objects(swarm) <= before
    notes.compose("down")


def test_scheduled_drills_show_everywhere_and_their_output_is_in_no_notification(
    swarm: Cluster, tmp_path: Path
) -> None:
    notes, lab, notifications = Project(swarm, tmp_path, "planned"), swarm.lab, list[Any]()
    project = notes_project("busybox:latest", "echo hush; false")
    project["services"]["app"]["deploy"]["labels"]["pyswarm.drill.every"] = "1m"
    title = "The drills of project planned do not show that its backups pass its checks"
    with webhook_at(lab.ip("h1"), netns_of(lab.netns("h1")), notifications.append) as url:
        pyswarm(swarm, "notify", "add", "ops", url)
        notes.up(project)
        notes.compose("backup")
        wait_until(lambda: title in [sent["Title"] for sent in notifications], 600, title, interval_s=2)
        pyswarm(swarm, "notify", "rm", "ops")
    assert "hush" not in json.dumps(notifications)
    assert re.search(r"Log: +hush", lab.sh("h1", "pyswarm", "status", check=False).stdout)
    metrics = lab.sh("h1", "curl", "-fs", "--unix-socket", lab.socket("h1"), "http://localhost/pyswarm/metrics")
    assert 'pyswarm_drill_level{project="planned"} 2' in metrics.stdout
    with dashboard_of(lab, "h1") as address, chromium() as browser, opened(browser, address) as page:
        visit(page, "/stacks")
        expect(page.get_by_role("row").filter(has_text="planned")).to_contain_text("failed")
        visit(page, "/stacks/planned")
        expect(page.get_by_role("main")).to_contain_text("planned_app: its check exited with 1")
    notes.compose("down")
