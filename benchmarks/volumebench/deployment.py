"""What the backup before a deployment adds to ``compose up``."""

import json
import time

from storebench.figures import log
from support import debian_image
from support.env import wait_until

from volumebench import database
from volumebench.figure import Figure
from volumebench.rig import TIMEOUT_S, WORKERS, Rig, flush

_PROJECT = "timed"


def bench_deployment(rig: Rig) -> list[Figure]:
    """Times an ``up -d`` that changes one service's image, with and without ``--no-backup``. The project also has
    a busy database in a plain volume.
    """
    lab = rig.cluster.lab
    file = lab.datadir / "timed.yaml"
    db = {
        "image": debian_image.NAME,
        "pull_policy": "never",
        "command": ["sh", "-ec", database.SERVE],
        "stop_signal": "SIGINT",
        "volumes": ["data:/data", f"{database.template(rig)}:/template:ro"],
        "deploy": {"placement": {"constraints": [f"node.hostname=={WORKERS[0]}"]}},
    }

    def up_s(release: int, *options: str) -> float:
        for host in ("h1", *WORKERS):
            lab.docker(host, "tag", "busybox:latest", f"web:{release}")
        web = {"image": f"web:{release}", "pull_policy": "never", "command": "sleep 1d", "init": True}
        file.write_text(json.dumps({"services": {"db": db, "web": web}, "volumes": {"data": {}}}))
        began_s = time.monotonic()
        argv = ("pyswarm", "compose", "-f", str(file), "-p", _PROJECT, "up", "-d", *options)
        done = lab.sh("h1", *argv, timeout_s=TIMEOUT_S)
        assert "will not work" not in done.stderr, done.stderr
        return time.monotonic() - began_s

    def is_idle() -> bool:
        return all(each["State"] != "running" for each in rig.cluster.get("/pyswarm/operations"))

    up_s(0)
    task = rig.task(f"{_PROJECT}_db")
    database.wait_ready(rig, task)
    flush(lab.datadir)
    rig.pyswarm("swarm", "update", "--volume-backup-every", "1d")
    load = database.pgbench_argv(int(TIMEOUT_S), f"--rate={database.TRANSACTIONS_PER_S}")
    lab.docker(task.node, "exec", "--detach", "--user=postgres", task.container, *load)
    with_backup, without = [], []
    for number in range(rig.repeat):
        without.append(up_s(2 * number + 1, "--no-backup"))
        with_backup.append(up_s(2 * number + 2))
        wait_until(is_idle, TIMEOUT_S, "the backup is stored", interval_s=1.0)
        log(f"round {number}: {with_backup[-1]:.2f} s, without a backup {without[-1]:.2f} s")
    assert sum(each["ForDeployment"] for each in rig.cluster.get("/pyswarm/backups")) == rig.repeat
    rig.pyswarm("swarm", "update", "--volume-backup-every", "0")
    return [Figure("up with a backup, s", with_backup, "--no-backup", without, "5 s more at 1 GB")]
