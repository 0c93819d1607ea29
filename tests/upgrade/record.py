"""``record.py VERSION``: runs a release, and saves its manager's data as ``tests/golden/release_*.tar.gz``.

The archive also has ``contents.json``, which is what that release itself reads from the files.
All keys and secrets in it belong to a swarm that existed only for this.
"""

import json
import shutil
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

from releases import RELEASES, Release  # noqa: E402
from support import stored_data  # noqa: E402
from support.lab import Lab  # noqa: E402

STACK = """
services:
  migrate:
    image: busybox
    command: ["true"]
    deploy: {mode: replicated-job}
  db:
    image: busybox
    command: httpd -f
    stop_grace_period: 1s
    volumes: ["data:/data"]
    secrets: [password]
    healthcheck: {test: ["CMD", "true"], interval: 1s}
  web:
    image: busybox
    command: httpd -f
    stop_grace_period: 1s
    depends_on: [db]
    environment: {GREETING: "Grüße"}
    ports: ["8080:80", {target: 81, published: 8081, mode: host}]
    configs: [page]
    deploy: {resources: {limits: {memory: 64M}}, update_config: {monitor: 1s}}
volumes: {data: {}}
secrets: {password: {file: first}}
configs: {page: {file: first, template_driver: golang}}
"""
#: A Compose project with what format 4 added: a group, an image's volume, a directory, a schedule and a sidecar.
PROJECT = """
name: wiki
x-server: &server {command: httpd -f, stop_grace_period: 1s}
services:
  app:
    <<: *server
    image: keeper
    command: sh -c 'echo one >/state/file; echo two >/pages/file; exec httpd -f'
    volumes: ["pages:/pages", "./site:/site"]
    labels: {pyswarm.domain: wiki.test, pyswarm.domain.allow: 192.0.2.0/24}
  agent: {<<: *server, image: busybox, command: sleep 9999, network_mode: "service:app"}
  clean: {image: busybox, command: ["true"], volumes: ["pages:/pages"], labels: {pyswarm.schedule: "0 3 * * *"}}
  idle: {<<: *server, image: busybox}
volumes: {pages: {}}
"""
#: Snapshots are frequent at first, so that the later changes are only in the journal.
COMMANDS = """
pyswarm swarm init --snapshot-interval 10
pyswarm stack deploy --detach=false --resolve-image never -c stack.yml shop
pyswarm user create ann --role operator --stack shop
pyswarm node update --label-add zone=a h1
pyswarm network create -d overlay --attachable --subnet 10.9.0.0/24 open
docker run -d --name own --network open busybox httpd -f
pyswarm secret update shop_password second
pyswarm swarm update --snapshot-interval 10000
pyswarm service update -q --env-add A=1 --limit-egress 10mbit shop_web
pyswarm config update shop_page second
"""
#: What was first stored in each format. The second host is there for the standby.
COMMANDS_OF_FORMAT = {
    3: """
pyswarm network create -d overlay --opt encrypted secure
pyswarm service create -q --no-resolve-image --name ledger --network secure --domain shop.test/ledger \\
    --mount source=ledger,target=/data,volume-opt=size=300M,volume-opt=standby=1,volume-opt=backup-keep=3d \\
    --stop-grace-period 1s busybox sh -c 'echo one >/data/file; exec httpd -f'
timeout 120 sh -c 'until pyswarm volume ls | grep -q "h1.*h2\\|h2.*h1"; do sleep 1; done'
pyswarm volume backup ledger
""",
    4: """
pyswarm swarm update --volume-backup-every 1h
docker commit --change 'VOLUME /state' "$(docker create busybox true)" keeper
mkdir site; echo page >site/index.html
pyswarm compose -f compose.yaml up
pyswarm compose -f compose.yaml stop idle
pyswarm backup verify "$(pyswarm volume backup --max-pause 5s wiki_pages | tail -1)"
""",
}
BACKUP = "pyswarm swarm backup --passphrase-file passphrase data/swarm.backup"


def record(release: Release, work: Path) -> None:
    """Writes the release's files into ``work/data``."""
    data = work / "data"
    data.mkdir()
    files = {"stack.yml": STACK, "compose.yaml": PROJECT, "first": "one", "second": "two"}
    for name, text in {**files, "passphrase": stored_data.PASSPHRASE}.items():
        (work / name).write_text(text)
    with Lab("reco") as lab, release.daemons():
        lab.up(2)

        def run(script: str, host: str = "h1") -> str:
            return lab.sh(host, "sh", "-ec", f"cd {work}; PATH={release.program('')}:$PATH\n{script}").stdout

        run(COMMANDS)
        run(run("pyswarm swarm join-token worker").splitlines()[2].strip(), "h2")
        for number, script in COMMANDS_OF_FORMAT.items():
            if number <= release.format:
                run(script)
        run(BACKUP)
        lab.kill("h1", "daemon", "TERM")
        stored = lab.datadir / "h1" / "pyswarm"
        shutil.copytree(stored / "manager" / "raft", data / "raft")
        shutil.copy(next(stored.rglob("tasks.db")), data)
    # From a copy, as opening the files may change them.
    script = [release.program("python"), "-P", stored_data.__file__, str(shutil.copytree(data, work / "copy"))]
    (data / "contents.json").write_text(json.dumps(json.loads(subprocess.check_output(script)), indent=1))


def main(version: str) -> None:
    """Records a release."""
    release = RELEASES[version]
    release.install()
    with tempfile.TemporaryDirectory() as work:
        record(release, Path(work))
        with tarfile.open(ROOT / "tests" / "golden" / f"release_{version}.tar.gz", "w:gz") as archive:
            archive.add(Path(work, "data"), ".")


if __name__ == "__main__":
    main(sys.argv[1])
