"""The rules of the walk. Each function yields a line for each violation. Pure.

1. While canaries wait, a stable replica behaves as if no update had been sent, in its restarts, names and
   addresses. Only a restriction applies to both versions: a removed port, a loopback address, a password or a list
   of clients. A scale-down keeps a canary that alone answers on a moved port.
2. A rollback restores what ran and resolved before, opens no port that was closed, and runs nothing that had run
   to its end.
3. The client's exit code, the history, the timeline and the status agree with each other, and with the hosts.
4. The timeline loses no fact, and keeps its order after a clock is corrected.
"""

import re
from collections import Counter
from collections.abc import Iterator
from datetime import datetime

from support.every_option import Json
from support.version_walks.picture import DOMAIN, Picture, Request, is_allowed

#: The kind of a timeline's line, the name of its object, and whether it tells of a reboot.
Fact = tuple[str, str, bool]


def _is_restricted(spec: Json, request: Request) -> bool:
    """Returns whether a spec keeps a request out with a password, a list of clients or a loopback address."""
    (number, client), labels = request, spec["Labels"]
    if number == DOMAIN:
        allowed = labels.get("pyswarm.domain.allow", "").split()
        return "pyswarm.domain.auth" in labels or not is_allowed(client, allowed)
    addresses = {port.get("HostIP") for port in _ports(spec) if port["PublishedPort"] == number}
    is_listed = is_allowed(client, labels.get("pyswarm.ports.allow", "").split())
    return not is_listed or (bool(addresses) and addresses <= {"127.0.0.1", "::1"})


def _ports(spec: Json) -> list[Json]:
    return spec.get("EndpointSpec", {}).get("Ports") or []


def _is_offered(spec: Json, number: int) -> bool:
    if number == DOMAIN:
        return bool(spec["Labels"].get("pyswarm.domain"))
    return any(port["PublishedPort"] == number for port in _ports(spec))


def _is_in_mesh(spec: Json, number: int) -> bool:
    return any((port["PublishedPort"], port["PublishMode"]) == (number, "ingress") for port in _ports(spec))


def moves_port(old: Json, new: Json) -> bool:
    """Returns whether an update from the spec ``old`` to ``new`` closes one port and opens another."""
    before, after = (
        {(p["Protocol"], p["PublishedPort"], p["PublishMode"]) for p in _ports(s)} for s in (old, new)
    )
    return not (before <= after or after <= before)


def stable_replicas(before: Picture, old: Json, now: Picture, new: Json) -> Iterator[str]:
    """Compares the stable replicas with the service ``before`` its update from the spec ``old`` to ``new``."""
    stable = now.ids_like(before.tasks[0])
    for network, name in before.names:
        if not stable <= now.names.get((network, name), set()):
            yield f"rule 1: '{name}' on {network} no longer leads to the stable replicas"
    if stable and not before.vips.items() <= now.vips.items():
        yield f"rule 1: the virtual IPs were {before.vips}, and are {now.vips}"
    for request in before.requests:
        reached, is_offered = now.requests.get(request, set()), _is_offered(new, request[0])
        if _is_restricted(new, request) or (not is_offered and request[0] != DOMAIN):
            if reached:
                yield f"rule 1: the request {request} is still answered, although the update has closed it"
        elif _is_in_mesh(old, request[0]) and not _is_in_mesh(new, request[0]):
            # A host's port cannot share its number with the routing mesh, so the mesh's port counts as removed.
            if reached & stable:
                yield f"rule 1: the request {request} still reaches the stable replicas through the routing mesh"
        elif is_offered and not stable <= reached:
            yield f"rule 1: the request {request} no longer reaches the stable replicas"
    for request, reached in now.requests.items():
        if _is_restricted(old, request) and reached & stable:
            yield f"rule 1: the request {request} reaches stable replicas, although their version keeps it out"


def restored(name: str, then: Picture, now: Picture, counts: range, abandoned: Json) -> Iterator[str]:
    """Compares a service after a rollback from the spec ``abandoned`` with the picture to which it returns."""
    everyone, earlier = {task.id for task in now.tasks}, now.ids_of(then.versions[0])
    if len(everyone) not in counts or earlier != everyone:
        yield f"rule 2: {name} runs {len(earlier)} of {counts[-1]} earlier replicas, and {len(everyone)} in all"
        return
    if now.names != dict.fromkeys(then.names, everyone):
        yield f"rule 2: {name} had the names {sorted(then.names)}, and has {sorted(now.names)}"
    for request in then.requests:
        if not _is_restricted(abandoned, request) and now.requests.get(request) != everyone:
            yield f"rule 2: the request {request} does not reach the replicas of {name} again"
    for request in now.requests:
        if _is_restricted(abandoned, request) or request not in then.requests:
            yield f"rule 2: the rollback has opened {name} to the request {request}"


def exit_code(is_ok: bool | None, *, must_succeed: bool, has_failed: bool, state: str) -> Iterator[str]:
    """Compares the exit code of a command that has waited with the ``state`` of its entry in the history."""
    if is_ok and (has_failed or state in ("failed", "incomplete", "interrupted")):
        yield f"rule 3: the command has succeeded, but the update has failed. The history says '{state}'"
    if must_succeed and not is_ok:
        yield f"rule 3: the command has not succeeded, although nothing is wrong. The history says '{state}'"
    if has_failed and state != "failed":
        yield f"rule 3: the update has failed, but the history says '{state}'"


def called_rollback(entry: Json, number: int, text: str) -> Iterator[str]:
    """Checks the history's entry and the timeline's text for a rollback to the deployment ``number``."""
    if entry["Note"].get("RollbackTo") != number:
        yield f"rule 3: the history does not call deployment {entry['Number']} a rollback to {number}"
    if not re.search("rollback|rolled back", text, re.IGNORECASE):
        yield f"rule 3: the timeline does not call a rollback a rollback: {text}"


def waiting(services: list[Json], status: Json, history: list[Json]) -> Iterator[str]:
    """Checks that the services, the status and the history agree on whether canaries wait."""
    names = [service["Spec"]["Name"] for service in services if awaits_promotion(service)]
    if names != [notice["Service"] for notice in status.get("Canaries", [])]:
        yield f"rule 3: the canaries of {names} wait, but the status says {status.get('Canaries')}"
    has_target = any(entry["IsRollbackTarget"] for entry in history)
    if has_target and any("service" in notice["Commands"][1] for notice in status.get("Canaries", [])):
        yield "rule 3: the status advises the rollback of one service, and not that of the stack"
    if names and history[-1]["State"] in ("starting", "healthy"):
        yield f"rule 3: canaries wait, but the history says '{history[-1]['State']}'"
    if not names and "wait" in history[-1]["State"]:
        yield f"rule 3: no canaries wait, but the history says '{history[-1]['State']}'"


def awaits_promotion(service: Json) -> bool:
    return service.get("UpdateStatus", {}).get("Pyswarm", {}).get("Cause") == "awaits-promotion"


def problems(name: str, status: Json, *, runs: int, is_whole: bool, whole_at: datetime | None) -> Iterator[str]:
    """Checks the status of a server of which ``runs`` replicas run. At ``whole_at`` it last had all replicas."""
    errors = [p for p in status["Problems"] if p["Name"] == name and p["Severity"] == "error"]
    if is_whole and errors:
        yield f"rule 3: all replicas of {name} run, but the status says: {errors[0]['Title']}"
    if not runs and status["Healthy"]:
        yield f"rule 3: no replica of {name} runs, but the status is healthy"
    for problem in (p for p in status["Problems"] if p["Name"] == name and p["Since"]):
        if not is_whole and whole_at is not None and datetime.fromisoformat(problem["Since"]) < whole_at:
            yield f"rule 3: '{problem['Title']}' is dated {problem['Since']}, but all replicas ran at {whole_at}"


def timeline(lines: list[Json], facts: Counter[Fact], marks: list[str], now: datetime) -> Iterator[str]:
    """Checks the timeline against the walk's faults, and against the configs that it has created in this order."""
    told = Counter[Fact]()
    for line in lines:
        told[line["Kind"], line["Name"], "reboot" in line["Text"]] += line["Count"]
        times = [datetime.fromisoformat(text) for text in (line["Time"], line["Until"]) if text]
        if times != sorted(times) or times[-1] > now:
            yield f"rule 4: '{line['Text']}' lasts from {line['Time']} until {line['Until']}, and it is {now}"
    for fact in facts - told:
        yield f"rule 4: the timeline tells {told[fact]} of {facts[fact]} times of {fact}"
    if (found := [line["Name"] for line in lines if line["Name"] in marks]) != marks:
        yield f"rule 4: the timeline has the order {found}"
