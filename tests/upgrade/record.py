"""``record.py``: runs the previous release, and saves a manager's data as ``tests/golden/release_VERSION.tar.gz``.

| In the archive | What it is |
|---|---|
| ``raft/``, ``tasks.db`` | The manager's store, and its agent's task database |
| ``swarm.backup`` | A backup of the swarm with a passphrase |
| ``contents.json`` | What the release itself reads from these three |
| ``daily.backup``, ``recovery.key`` | A daily backup, and the key that encrypts it |
| ``answers.json`` | What the release's API has answered at the time of the backups, by path |
| ``saved-logs/`` | The host's saved logs |
| ``talker.out``, ``talker.err`` | What ``service logs`` has printed for a removed service |

Archives before 0.10 have only the first three rows. Up to 0.9, a swarm's only manager recorded no format, so
``release_0.9_managers.tar.gz`` has the data of a swarm with three managers.
All keys and secrets in the archives belong to swarms that existed only for this.
"""

import json
import shutil
import subprocess
import sys
import tarfile
import tempfile
from contextlib import ExitStack
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

from support import conda_forge, stored_data  # noqa: E402
from support.bind import KEY, ZONE, bind  # noqa: E402
from support.env import wait_until  # noqa: E402
from support.lab import Lab  # noqa: E402
from upgrade import old_volumes  # noqa: E402
from upgrade.releases import PREVIOUS, Release  # noqa: E402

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
#: A project that Docker Compose runs first, with what format 5 added: a host's paths, a backup set and a cache.
MOVED_PROJECT = """
name: blog
services:
  db:
    image: busybox
    command: sh -c 'echo one >/data/file; echo two >/log/file; exec httpd -f'
    stop_grace_period: 1s
    restart: unless-stopped
    environment: {RELEASE: "${RELEASE:-1}"}
    volumes: ["data:/data", "/srv/blog-log:/log", "/srv/blog-thumbnails:/thumbnails"]
    secrets: [password]
    ports: ["127.0.0.1:8090:80"]
    labels: {pyswarm.path./thumbnails: cache=true}
volumes: {data: {}}
secrets: {password: {file: first}}
"""
#: A project for a restore drill, whose result format 7 added.
DRILLED_PROJECT = """
name: notes
services:
  db:
    image: busybox
    command: sh -c 'echo one >/data/file; exec httpd -f'
    stop_grace_period: 1s
    volumes: ["data:/data"]
    healthcheck: {test: ["CMD", "true"], interval: 1s}
volumes: {data: {}}
"""
#: A project with what format 8 added: a fixed address, a disk inside a path, a release that must listen, a task
#: that has failed before, and a notice.
ADDRESSED_PROJECT = """
name: photos
services:
  web:
    image: busybox
    command: httpd -f
    stop_grace_period: 1s
    restart: always
    environment: {RELEASE: "${RELEASE:-1}"}
    ports: ["8091:80"]
    volumes: ["/srv/photos:/photos"]
    networks: {default: {ipv4_address: 172.29.80.9}}
  import:
    image: busybox
    container_name: importer
    command: sh -c 'test -e /state/tried && exec sleep 9999; touch /state/tried; exit 3'
    stop_grace_period: 1s
    restart: always
    volumes: ["state:/state"]
volumes: {state: {}}
networks:
  default:
    ipam: {config: [{subnet: 172.29.80.0/24}]}
"""
#: A stack with what format 10 added: a history, a service that has ended, and a canary.
CANARY_STACK = """
services:
  web:
    image: busybox
    command: httpd -f
    stop_grace_period: 1s
    environment: {RELEASE: "${RELEASE}"}
    secrets: [key]
    deploy: {replicas: 3, update_config: {monitor: 1s}, labels: {pyswarm.update.canary: "${CANARIES:-0}"}}
  migrate:
    image: busybox
    command: ["true"]
    deploy: {restart_policy: {condition: on-failure}}
secrets: {key: {file: first}}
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
    5: f"""
DOCKER_HOST=$ENGINE "$DOCKER_COMPOSE" -f moved.yaml up -d --pull never
pyswarm compose -f moved.yaml up --move-in --yes
RELEASE=2 pyswarm compose -f moved.yaml up --force-recreate
pyswarm compose -f moved.yaml backup
pyswarm notify add ops http://127.0.0.1:9/hook
pyswarm secret create dns-key dns.key
pyswarm domain zone add {ZONE} --provider rfc2136 --server "$DNS_SERVER" --secret dns-key
pyswarm service update -q --domain-add www.{ZONE} ledger
""",
    7: """
pyswarm compose -f drilled.yaml up
pyswarm compose -f drilled.yaml backup
pyswarm compose -f drilled.yaml drill
pyswarm swarm update --large-backups hosts --volume-trash 3d --drill-every 7d
""",
    8: """
truncate -s 32M disk.img; mkfs.ext4 -q disk.img
mkdir -p /srv/photos/disk; mount -o loop disk.img /srv/photos/disk
pyswarm compose -f addressed.yaml up
RELEASE=2 pyswarm compose -f addressed.yaml up
""",
    9: """
pyswarm network create -d overlay proxy
create="pyswarm service create --no-resolve-image --stop-grace-period 1s"
$create -q --name edge --network proxy --update-monitor 3s --update-failure-action rollback busybox httpd -f
pyswarm network update proxy --isolate on --shared-add edge
! pyswarm service update -q --no-resolve-image --args false edge
$create -d --name unplaced --constraint node.labels.zone==none busybox httpd -f
$create -d --name broken --restart-condition none busybox no-such-program
""",
    10: """
pyswarm swarm update --saved-logs 30d
pyswarm user update --secret dns-key ann
deploy="stack deploy --resolve-image never -c canary.yml"
RELEASE=1 pyswarm $deploy --detach=false news
RELEASE=2 docker $deploy news
timeout 120 sh -c 'until pyswarm stack history news | grep -q "^2 .*healthy"; do sleep 1; done'
RELEASE=3 CANARIES=1 pyswarm $deploy --detach=false news
create="pyswarm service create -q --no-resolve-image --stop-grace-period 1s"
$create --name beta --replicas 2 --network open -p 8092:80 -e RELEASE=1 --update-monitor 1s busybox httpd -f
pyswarm service update -q --update-canary 1 --env-add RELEASE=2 --publish-rm 80 --publish-add 8093:80 beta
$create --name talker --constraint node.hostname==h1 busybox sh -c 'echo Grüße; echo oops >&2; exec sleep 9999'
pyswarm service rm talker
""",
}
BACKUPS = """
pyswarm swarm backup --passphrase-file passphrase data/swarm.backup
pyswarm backup key -q >data/recovery.key
rm -rf daily; mkdir daily; pyswarm swarm backup --daily daily; cp daily/swarm-*.backup data/daily.backup
"""
#: The requests whose answers are kept in ``answers.json``.
REQUESTS = (
    "/pyswarm/timeline",
    *(f"/pyswarm/projects/{name}/deployments" for name in ("news", "shop", "photos")),
    "/services/beta",
    "/services/news_web",
)
#: The files that the commands read.
FILES = {
    "stack.yml": STACK,
    "compose.yaml": PROJECT,
    "moved.yaml": MOVED_PROJECT,
    "drilled.yaml": DRILLED_PROJECT,
    "addressed.yaml": ADDRESSED_PROJECT,
    "canary.yml": CANARY_STACK,
    "first": "one",
    "second": "two",
    "dns.key": KEY,
    "passphrase": stored_data.PASSPHRASE,
}
TIMEOUT_S = 300.0


def record(release: Release, work: Path) -> None:
    """Writes the release's files into ``work/data``."""
    data = work / "data"
    data.mkdir()
    for name, text in FILES.items():
        (work / name).write_text(text)
    with Lab("reco") as lab, release.daemons(), ExitStack() as servers:
        lab.up(3)
        dns = servers.enter_context(bind(work / "bind", lab.ip("h1"), lab.netns("h1")))
        variables = (
            f"DOCKER_COMPOSE={conda_forge.program('docker-compose')}",
            f"ENGINE=unix://{lab.engine('h1')}",
            f"DNS_SERVER={dns.server}",
        )

        def run(script: str, host: str = "h1") -> str:
            script = f"cd {work}; PATH={release.program('')}:$PATH\n{script}"
            return lab.sh(host, "env", *variables, "sh", "-ec", script, timeout_s=TIMEOUT_S).stdout

        run(COMMANDS)
        join = run("pyswarm swarm join-token worker").splitlines()[2].strip()
        run(join, "h2")
        for script in COMMANDS_OF_FORMAT.values():
            run(script)
        run(join, "h3")
        old_volumes.make_old_volumes(lab, release)

        def answers() -> dict[str, object]:
            curl = f"curl -sSf --unix-socket {lab.socket('h1')} http://localhost"
            return {path: json.loads(run(curl + path)) for path in REQUESTS}

        def back_up() -> dict[str, object] | None:
            """Makes the backups. Returns the answers, unless they have changed meanwhile."""
            before = answers()
            run(BACKUPS)
            return before if answers() == before else None

        run("pyswarm service logs --raw --timestamps --since 1h talker >data/talker.out 2>data/talker.err")
        found = wait_until(back_up, TIMEOUT_S, "the swarm is calm during its backups")
        (data / "answers.json").write_text(json.dumps(found, indent=1))
        lab.kill("h1", "daemon", "TERM")
        stored = lab.datadir / "h1" / "pyswarm"
        shutil.copytree(stored / "manager" / "raft", data / "raft")
        shutil.copy(next(stored.rglob("tasks.db")), data)
        shutil.copytree(next(stored.rglob("saved-logs")), data / "saved-logs")
    # From a copy, as opening the files may change them.
    script = [release.program("python"), "-P", stored_data.__file__, str(shutil.copytree(data, work / "copy"))]
    (data / "contents.json").write_text(json.dumps(json.loads(subprocess.check_output(script)), indent=1))


def main() -> None:
    """Records the previous release."""
    PREVIOUS.install()
    with tempfile.TemporaryDirectory() as work:
        record(PREVIOUS, Path(work))
        with tarfile.open(ROOT / "tests" / "golden" / f"release_{PREVIOUS.version}.tar.gz", "w:gz") as archive:
            archive.add(Path(work, "data"), ".")


if __name__ == "__main__":
    main()
