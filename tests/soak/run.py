"""``make soak``: a month of ``examples/shop`` on three managers, in half an hour.

Prints what the hosts use at the start, after 10 minutes and at the end, and writes all samples to a file, one JSON
object per line. Fails if a figure keeps growing, a process has restarted, or an activity no longer succeeds.
"""

import argparse
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

import pytest  # noqa: E402
from soak import growth, samples  # noqa: E402
from soak.activities import CRASHING, DOMAIN, OVERRIDE, Activity, Users  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.dashboard import dashboard_of  # noqa: E402
from support.env import require_binary, require_root  # noqa: E402
from support.https import HttpsClient, acme_ca  # noqa: E402
from support.lab import Lab  # noqa: E402
from support.laptop import Laptop, tls_access  # noqa: E402
from support.shop import Shop  # noqa: E402
from support.steps import step  # noqa: E402

SAMPLE_INTERVAL_S = 20.0
MIDDLE_S = 600.0


class Tally:
    """How often each activity has succeeded and failed."""

    def __init__(self, activities: Sequence[Activity], run_s: float) -> None:
        self._run_s = run_s
        self.done = Counter({activity.name: 0 for activity in activities})
        self.failed: Counter[str] = Counter()

    def repeat(self, activity: Activity, stop: threading.Event) -> None:
        """A failure is printed and counted, but ends nothing: on a busy machine, any step may time out."""
        until_s = time.monotonic() + activity.until_share * self._run_s
        while not stop.is_set() and time.monotonic() < until_s:
            try:
                times = activity.step()
            except (Exception, pytest.fail.Exception) as exc:  # noqa: BLE001
                self.failed[activity.name] += 1
                lines = (str(exc).strip() or repr(exc)).splitlines()
                reason = next((line for line in lines if line.startswith("Error")), lines[-1])
                print(f"{time.strftime('%T')} {activity.name}: {reason}", flush=True)
            else:
                self.done[activity.name] += 1 if times is None else times
            stop.wait(activity.pause_s)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=30)
    parser.add_argument("--samples", type=Path, default=ROOT / ".lab" / "soak.jsonl")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the lab is taken down
    require_root()
    require_binary("btrfs", "docker", "etcdctl", "haproxy", "pgrep", "restic")
    options.samples.parent.mkdir(parents=True, exist_ok=True)
    taken: dict[float, growth.Sample] = {}
    pids: list[dict[str, int | None]] = []
    counts: list[dict[str, int]] = []
    with tempfile.TemporaryDirectory(prefix="soak") as name, running_shop(Path(name)) as (cluster, users):
        activities, dashboard_pid = users.activities(), child_pid("dashboard")
        tally, began_s = Tally(activities, options.minutes * 60), time.monotonic()

        def sample() -> float:
            at_s, figures = time.monotonic() - began_s, samples.take(cluster, Path(name, "tmp"), dashboard_pid)
            taken[at_s] = figures
            pids.append(samples.pids(cluster))
            counts.append(dict(tally.done))
            print(json.dumps({"at_s": round(at_s), "done": tally.done, "figures": figures}), file=file, flush=True)
            return at_s

        with step(f"{options.minutes:g} minutes of use"), options.samples.open("w") as file:
            sample()
            with repeating(activities, tally):
                while sample() < options.minutes * 60:
                    time.sleep(SAMPLE_INTERVAL_S - (time.monotonic() - began_s) % SAMPLE_INTERVAL_S)

    print_figures(taken)
    print_table([("", "done", "failed"), *((n, str(d), str(tally.failed[n])) for n, d in tally.done.items())])
    lasting = [each.name for each in activities if each.until_share >= 1 and tally.done[each.name]]
    faults = [
        *growth.faults(list(taken.values())),
        *(
            f"{process} has restarted"
            for process, pid in growth.settled(pids)[0].items()
            if pid != pids[-1][process]
        ),
        *(f"{activity}: none has succeeded" for activity, done in tally.done.items() if not done),
        *(f"{activity}: none has succeeded in the last third" for activity in growth.stalled(counts, lasting)),
    ]
    if len(taken) < growth.MIN_SAMPLES:
        faults.append(f"{len(taken)} samples cannot show growth: run it for longer")
    print("\n".join(faults) or "Nothing keeps growing.", f"The samples are in {options.samples}.", sep="\n")
    return int(bool(faults))


@contextmanager
def running_shop(directory: Path) -> Iterator[tuple[Cluster, Users]]:
    """Makes a swarm with the settings of ``swarm create``, and deploys the shop."""
    (directory / "tmp").mkdir()
    os.environ["TMPDIR"] = str(directory / "tmp")
    with ExitStack() as stack:
        with step("three managers"):
            lab = stack.enter_context(Lab("soak"))
            lab.down()
            lab.up(3)
            cluster = Cluster(lab, hosts=3, managers=3)
            cluster.create()
            # At its default, the Raft log would grow for the whole run before it is first compacted.
            lab.sh("h1", "pyswarm", "swarm", "update", "--snapshot-interval=500")
            # With the default of seven days, no deleted volume and no saved log would expire during the run.
            kept = ("--volume-trash=1m", f"--saved-logs={growth.SAVED_LOGS_S}s")
            lab.sh("h1", "pyswarm", "swarm", "update", *kept)
            laptop = Laptop(cluster.lab, directory / "laptop")
            stack.enter_context(tls_access(laptop, cluster, "--role=admin"))
            ca = stack.enter_context(acme_ca(cluster, directory / "ca", DOMAIN))
        with step("the shop"):
            shop = Shop(cluster, directory / "shop", is_protected=True)
            shop.import_base_image()
            (shop.directory / "compose.override.yaml").write_text(OVERRIDE)
            shop.compose("up")
            shop.run("pyswarm", "service", "create", "--detach", "--no-resolve-image", *CRASHING)
            https = HttpsClient(cluster.lab, DOMAIN, ca.root_pem)
            https.wait_served(cluster.hosts)
        yield cluster, Users(shop, https, laptop, stack.enter_context(dashboard_of(cluster.lab, "h1")))


def child_pid(word: str) -> int:
    """The child process that has this word in its command."""
    return int(subprocess.check_output(["pgrep", f"--parent={os.getpid()}", "--full", word]))


@contextmanager
def repeating(activities: Sequence[Activity], tally: Tally) -> Iterator[None]:
    """Repeats all activities side by side until the block ends. An interruption waits for no step."""
    stop = threading.Event()
    threads = [threading.Thread(target=tally.repeat, args=(each, stop), daemon=True) for each in activities]
    for thread in threads:
        thread.start()
    try:
        yield
    finally:
        stop.set()
    for thread in threads:
        thread.join()


def print_figures(taken: dict[float, growth.Sample]) -> None:
    """Prints a row for each figure, with the values of h1, h2 and h3 in each cell."""
    moments = sorted({min(taken), min(taken, key=lambda at_s: abs(at_s - MIDDLE_S)), max(taken)})
    rows = [("", *(f"after {at_s / 60:.0f} min" for at_s in moments))]
    for figure in sorted({figure for sample in taken.values() for figure in sample}):
        hosts = sorted({host for sample in taken.values() for host in sample.get(figure, {})})
        values = (taken[at_s].get(figure, {}) for at_s in moments)
        cells = (" / ".join(f"{round(each[h], 1):g}" if h in each else "-" for h in hosts) for each in values)
        rows.append((figure, *cells))
    print_table(rows)


def print_table(rows: Sequence[Sequence[str]]) -> None:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    print()
    for row in rows:
        print("   ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip())


if __name__ == "__main__":
    sys.exit(main())
