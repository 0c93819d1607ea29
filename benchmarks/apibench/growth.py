"""Times the commands that Docker Swarm lacks at a small and a tenfold size, to show how their time grows."""

import itertools
import json
import tempfile
from functools import partial
from pathlib import Path

from figures_page import quantity
from servicebench.operations import IMAGE, SLEEPER, remove_service, wait_for_update
from servicebench.table import SampleTable

from apibench.logs import start_talker
from apibench.rig import Rig

#: The commands that need containers get only this share of the services.
_RUNNING_SHARE = 0.2
_LINES = 1_000
_DEPLOY = "stack deploy --detach --resolve-image never -c"


def bench_growth(rig: Rig, services: int) -> SampleTable:
    """Times the commands for a stack of so many services without tasks, and removes the stack afterwards."""
    table, stack = SampleTable(), f"grown{services}"
    with tempfile.TemporaryDirectory() as folder:
        former, present = (_write_stack_file(Path(folder), services, revision) for revision in (1, 2))
        for system in rig.clusters:
            for file in (former, present):
                _command_s(rig, f"{_DEPLOY} {file} {stack}", system)
                rig.settle(system)
        rig.compare(
            table, "`stack deploy` without a change", partial(_command_s, rig, f"{_DEPLOY} {present} {stack}")
        )
        for title, command in {
            "`stack diff` of all services": f"stack diff --resolve-image never -c {former} {stack}",
            "`stack history`": f"stack history {stack}",
            "`stack rollback --dry-run`": f"stack rollback --dry-run {stack} 1",
            "`status`": "status",
            "`timeline`": "timeline",
        }.items():
            rig.compare(table, title, partial(_command_s, rig, command), ["pyswarm"])
        # This comes last, as it pushes the first deployment out of the history. Each system goes back and forth
        # between the two files.
        files = {system: itertools.cycle((former, present)) for system in rig.clusters}
        rig.compare(
            table,
            "`stack deploy` that changes all services",
            lambda system: _command_s(rig, f"{_DEPLOY} {next(files[system])} {stack}", system),
            is_change=True,
        )
    for system in rig.clusters:
        _command_s(rig, f"stack rm {stack}", system)
        rig.settle(system)
    _bench_swarm_file(rig, table, services)
    running_services = max(1, round(services * _RUNNING_SHARE))
    _bench_running_stack(rig, table, running_services)
    _bench_saved_logs(rig, table, running_services)
    return table


def growth_rows(tables: dict[int, SampleTable]) -> list[list[str]]:
    """Returns a table with the medians at both sizes, and their ratio. ``tables`` has the samples by size."""
    small, large = tables.values()
    rows = [["", *(f"{services} services" for services in tables), "Ratio"]]
    for what, systems in small.samples.items():
        for system in systems:
            small_ms, large_ms = small.median(what, system), large.median(what, system)
            title = what if system == "pyswarm" else f"{what}, Docker Swarm"
            rows.append([title, quantity(small_ms, "ms"), quantity(large_ms, "ms"), f"{large_ms / small_ms:.2f}"])
    return rows


def _command_s(rig: Rig, command: str, system: str) -> float:
    return rig.command_s(system, *command.split())


def _write_stack_file(folder: Path, services: int, revision: int, **more: object) -> Path:
    service = {"image": IMAGE, "environment": {"REVISION": str(revision)}, "deploy": {"replicas": 0}, **more}
    file = folder / f"{revision}.yaml"
    file.write_text(json.dumps({"version": "3.8", "services": {f"app{n}": service for n in range(services)}}))
    return file


def _bench_swarm_file(rig: Rig, table: SampleTable, services: int) -> None:
    """Times the commands for a swarm file with so many services without tasks."""
    names = [f"plain{number}" for number in range(services)]
    with tempfile.TemporaryDirectory() as folder:
        files = [Path(folder, f"{revision}.yaml") for revision in (1, 2)]
        for file in files:
            service = {"Image": IMAGE, "Replicas": 0, "Env": {"REVISION": file.stem}}
            file.write_text(json.dumps({"services": dict.fromkeys(names, service)}))
        next_files = itertools.cycle(files)

        def apply_s(system: str) -> float:
            return _command_s(rig, f"swarm apply --force {next(next_files)}", system)

        rig.compare(table, "`swarm apply` that changes all services", apply_s, ["pyswarm"], is_change=True)
        rig.compare(table, "`swarm export`", partial(_command_s, rig, "swarm export"), ["pyswarm"])
        diff_s = partial(_command_s, rig, f"swarm diff {next(next_files)}")
        rig.compare(table, "`swarm diff` of all services", diff_s, ["pyswarm"])
    rig.command_s("pyswarm", "service", "rm", *names)


def _bench_running_stack(rig: Rig, table: SampleTable, services: int) -> None:
    """Times the commands for a stack of so many services, each with a canary and a stable replica."""
    stack, revisions = f"running{services}", itertools.count()
    deploy = {"replicas": 2, "labels": {"pyswarm.update.canary": "1"}, "update_config": {"monitor": "1ms"}}
    command = ["sh", "-c", f"seq {_LINES}; {SLEEPER[-1]}".replace("$", "$$")]
    with tempfile.TemporaryDirectory() as folder:

        def deploy_next() -> None:
            file = _write_stack_file(Path(folder), services, next(revisions), deploy=deploy, command=command)
            _command_s(rig, f"stack deploy --detach=false --resolve-image never -c {file} {stack}", "pyswarm")

        def promote_s(system: str) -> float:
            deploy_next()
            rig.settle(system)
            took_s = _command_s(rig, f"stack promote --detach {stack}", system)
            for number in range(services):
                wait_for_update(rig.clusters[system], f"{stack}_app{number}")
            return took_s

        deploy_next()
        rig.compare(table, "`stack promote --detach`, for a fifth", promote_s, ["pyswarm"], is_change=True)
    for verb in ("logs", "images", "top"):
        rig.compare(
            table, f"`stack {verb}`, for a fifth", partial(_command_s, rig, f"stack {verb} {stack}"), ["pyswarm"]
        )
    rig.compare(
        table,
        "`stack exec`, for a fifth",
        partial(_command_s, rig, f"stack exec -T {stack} app0 true"),
        ["pyswarm"],
    )
    _command_s(rig, f"stack rm --detach=false {stack}", "pyswarm")


def _bench_saved_logs(rig: Rig, table: SampleTable, tasks: int) -> None:
    cluster, name = rig.clusters["pyswarm"], f"removed{tasks}"
    start_talker(cluster, name, tasks, _LINES)
    remove_service(cluster, name)
    rig.settle("pyswarm")

    def read_s(system: str) -> float:
        return rig.command_s(system, "service", "logs", "--since", "1h", name, lines=tasks * _LINES)

    rig.compare(table, "`service logs --since` of removed tasks, for a fifth", read_s, ["pyswarm"])
