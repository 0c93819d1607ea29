"""Every lasting loop is started with ``keep``, so that it runs again after an exception.

A function counts as a lasting loop if it has a ``while True`` that nothing leaves, if it follows the store, or if
it awaits such a function of its own module. A function that its own module starts is judged more strictly: there,
any ``while`` or ``async for`` that awaits something counts.
"""

import ast
from collections.abc import Callable, Iterator, Mapping
from functools import cache

from support.repository import ROOT

_SOURCE = ("agent", "common", "daemon", "gateway", "manager", "overlay", "proto")
_STARTERS = ("spawn", "to_the_end", "create_task", "ensure_future")

#: The calls that only look like the unsupervised start of a loop, by file, with the reason.
ALLOWED = {
    ("agent/engine/docker.py", "run"): "a stream of the engine's client, whose end its reader handles",
    ("agent/images/transfer.py", "_give"): "one transfer",
    ("agent/logs/subscription.py", "_pump"): "one task's log, whose end its reader is told",
    ("agent/tasks/early_checks.py", "_check_once"): "one health check",
    ("agent/volumes/jobs.py", "_supervise"): "one job, whose failure the leader is told",
    ("common/runtime/asyncio_tasks.py", "_keep_running"): "the supervisor itself",
    ("common/system/programs.py", "_until_ended"): "one run of a program",
    ("gateway/auth/revocation.py", "_watch"): "fails closed, by aborting the user's requests",
    ("gateway/auth/tls_listener.py", "_copy_to_api"): "one connection",
    ("gateway/auth/tls_listener.py", "_copy_to_client"): "one connection",
    ("gateway/routes/logs.py", "copy"): "the work of one request",
    ("gateway/routes/network_connect.py", "run"): "the work of one request",
    ("gateway/routes/swarm.py", "run"): "the work of one request",
    ("gateway/streams/events.py", "_relay_source"): "the work of one request",
    ("manager/consensus/state/proposals.py", "_drain"): "ends with its queue, and fails the waiting callers",
    ("manager/monitoring/usage/loop.py", "_fetch_each"): "one round of a kept loop",
    ("manager/nodes/logs/broker.py", "_retry_interrupted_feeds"): "in a TaskGroup of a kept loop",
    ("manager/nodes/logs/broker.py", "follow"): "in a TaskGroup of a kept loop",
    ("manager/nodes/streams/hub.py", "_relay"): "one connection",
    ("manager/tasks/dispatcher/dispatcher.py", "run"): "in a TaskGroup of a kept loop",
    ("manager/tasks/images/supply.py", "_fetch"): "one transfer",
    ("manager/volume_data/operations/jobs.py", "_follow"): "one job, whose failure fails its operation",
    ("overlay/dns/handler.py", "_serve_connection"): "one connection",
    ("overlay/etcd/relay.py", "run"): "a feed whose end its watchers see, and then start the next feed",
    ("proto/multiplex/caller.py", "run"): "a stream whose end its calls see, and then open the next stream",
}
#: The threads that are not started with ``keep_in_thread``.
OWN_THREADS = {
    "agent/tasks/binds.py": "one call",
    "common/runtime/threads.py": "the helpers themselves",
    "manager/consensus/raft/driver.py": "Raft fails closed",
    "overlay/dns/redirect_holder.py": "one call each",
}


def _name_of(call: ast.Call) -> str:
    return call.func.attr if isinstance(call.func, ast.Attribute) else getattr(call.func, "id", "")


def _is_local(call: ast.Call) -> bool:
    """Returns whether a call is of a function of the same module, or of a method of the same object."""
    return isinstance(call.func, ast.Name) or ast.unparse(call.func) == f"self.{_name_of(call)}"


def _calls_in(node: ast.AST) -> Iterator[ast.Call]:
    return (inner for inner in ast.walk(node) if isinstance(inner, ast.Call))


def _never_ends(node: ast.AST) -> bool:
    if isinstance(node, ast.While) and isinstance(node.test, ast.Constant):
        return not any(isinstance(inner, ast.Return | ast.Break | ast.Yield) for inner in ast.walk(node))
    return isinstance(node, ast.Call) and ast.unparse(node.func).endswith("store.follow")


def _may_never_end(node: ast.AST) -> bool:
    is_loop = isinstance(node, ast.While | ast.AsyncFor)
    return _never_ends(node) or (is_loop and any(isinstance(inner, ast.Await) for inner in ast.walk(node)))


def _imported_names(module: ast.Module) -> set[str]:
    return {alias.name for node in module.body if isinstance(node, ast.ImportFrom) for alias in node.names}


@cache
def lasting_loops(module: ast.Module, is_lasting: Callable[[ast.AST], bool] = _never_ends) -> set[str]:
    """Returns the names of a module's coroutine functions that run until they are cancelled."""
    functions = [node for node in ast.walk(module) if isinstance(node, ast.AsyncFunctionDef)]
    found = {function.name for function in functions if any(map(is_lasting, ast.walk(function)))}
    while True:
        awaiting = {
            function.name
            for function in functions
            for node in ast.walk(function)
            if isinstance(node, ast.Await) and isinstance(node.value, ast.Call)
            if _is_local(node.value) and _name_of(node.value) in found
        }
        if awaiting <= found:
            return found
        found |= awaiting


def unsupervised_starts(modules: Mapping[str, ast.Module]) -> set[tuple[str, str]]:
    """Returns the file and the function's name for each loop that is started as a plain task. A method of another
    object counts if any module has a loop of that name.
    """
    anywhere = set().union(*map(lasting_loops, modules.values()))
    found = set()
    for path, module in modules.items():
        for call in _calls_in(module):
            if _name_of(call) in _STARTERS and call.args and isinstance(work := call.args[0], ast.Call):
                is_own = _is_local(work) and _name_of(work) not in _imported_names(module)
                names = lasting_loops(module, _may_never_end) if is_own else anywhere
                found |= {(path, name) for name in names & {_name_of(work)}}
    return found


@cache
def _modules() -> dict[str, ast.Module]:
    paths = (path for directory in _SOURCE for path in (ROOT / directory).rglob("*.py"))
    return {str(path.relative_to(ROOT)): ast.parse(path.read_bytes()) for path in paths}


def test_no_lasting_loop_is_started_as_a_plain_task() -> None:
    assert unsupervised_starts(_modules()) == set(ALLOWED), "start the loop with TaskGroupOwner.keep"


def test_no_lasting_loop_is_started_as_a_plain_thread() -> None:
    starting = {path for path, module in _modules().items() if "Thread" in map(_name_of, _calls_in(module))}
    assert starting == set(OWN_THREADS), "start the loop with keep_in_thread"


def test_a_loop_is_found_behind_a_method_and_in_another_module() -> None:
    part = """
class Part:
    def start(self):
        self._tasks.spawn(self._begin(), "loop")
        self._tasks.spawn(self._once(), "work")
        self._tasks.spawn(self._follow(), "loop")
        self._tasks.keep(self.watch, "kept")
    async def _begin(self):
        await self.watch()
    async def watch(self):
        while True:
            await self._once()
    async def _follow(self):
        async for event in self._events:
            await self._once()
    async def _once(self):
        await self._engine.ping()
"""
    modules = {"part.py": ast.parse(part), "main.py": ast.parse("asyncio.create_task(part.watch())")}
    assert unsupervised_starts(modules) == {("part.py", "_begin"), ("part.py", "_follow"), ("main.py", "watch")}
