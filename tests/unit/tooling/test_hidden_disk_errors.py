"""No decision about data or keys takes a disk error for a missing file. See ``common/system/strict_path.py``."""

import ast
import re
from collections.abc import Iterator

import pytest
from support.repository import ROOT

COMPONENTS = ("agent", "cli", "common", "daemon", "gateway", "manager", "overlay", "proto")

_FUNCTIONS = frozenset(
    {
        *(f"os.path.{name}" for name in ("exists", "lexists", "isdir", "isfile", "islink", "ismount")),
        *("os.access", "os.walk", "os.fwalk", "glob.glob", "glob.iglob"),
    }
)
#: The methods of ``Path`` that hide errors. They take no argument but keywords.
_METHODS = frozenset(
    {"exists", "is_dir", "is_file", "is_symlink", "is_mount", "is_socket", "is_fifo", "is_block_device",
     "is_char_device"}
)  # fmt: skip
#: Spares the parsing of most modules.
_MENTION = re.compile(rf"\.({'|'.join(_METHODS)}|r?glob)\b|os\.(path|access|f?walk)|glob|from os import")
#: The name of a variable for what ``os.scandir`` yields, whose methods of the same names raise errors.
_DIR_ENTRY = "entry"

#: The modules that may hide errors, by the reason.
EXEMPT = {
    "They look only at the kernel's files, such as /proc, or at the programs of the host.": (
        "agent/engine/idle.py",
        "agent/engine/support.py",
        "agent/host/kernel.py",
        "common/system/priority.py",
        "daemon/containersocket.py",
        "gateway/routes/system.py",
        "overlay/coordination/nftmonitor.py",
        "overlay/dns/probe.py",
        "overlay/proxy/ports.py",
    ),
    "They look for sockets and pid files, or choose the words of a report.": (
        "agent/engine/client.py",
        "cli/api/remote/ssh.py",
        "cli/api/remote/ssh_logins.py",
        "cli/commands/doctor.py",
        "cli/commands/support/hosts.py",
        "cli/composefile/stack/differences.py",
        "daemon/doctor/gather.py",
        "daemon/metricsserver.py",
        "daemon/socketkeeper.py",
        "overlay/ipv6/process.py",
        "overlay/reachability/saved_ruleset.py",
    ),
    "They list the files of pyswarm itself.": ("cli/dashboard/server.py", "cli/provision/release.py"),
    "The client goes on to read or write the path, or refuses it, so the error ends the command.": (
        "cli/api/remote/tcp.py",
        "cli/commands/service/cp.py",
        "cli/composefile/cluster/mounts/data_files.py",
        "cli/composefile/cluster/mounts/directories.py",
        "cli/composefile/cluster/mounts/secrets.py",
        "cli/composefile/cluster/mounts/translate.py",
        "cli/composefile/cluster/mounts/walk.py",
        "cli/deploy/builds/sources.py",
        "cli/deploy/current/files.py",
        "cli/deploy/storage/directories/live_edits.py",
        "cli/tasks/container/archives.py",
    ),
    "With a volume that cannot be read, the keeper would not start, and so would protect no volume.": (
        "agent/engine/keeper.py",
    ),
}


def lenient_uses(source: str) -> Iterator[str]:
    """Yields each use of a function or a method that hides disk errors, with its line."""
    if not _MENTION.search(source):
        return
    for node in ast.walk(ast.parse(source)):
        if _is_lenient(node):
            yield f"{node.lineno}: {ast.unparse(node)}"


def _is_lenient(node: ast.AST) -> bool:
    match node:
        case ast.ImportFrom(module=module, names=names):
            return any(f"{module}.{alias.name}" in _FUNCTIONS for alias in names)
        case ast.Call(func=ast.Attribute(attr="glob" | "rglob")):
            return True
        case ast.Call(func=ast.Attribute(value=owner, attr=name), args=[]) if name in _METHODS:
            return ast.unparse(owner) != _DIR_ENTRY
        # The method is passed on, as in ``to_thread(path.exists)``.
        case ast.Call(args=[ast.Attribute(value=owner, attr=name), *_]) if name in _METHODS:
            return ast.unparse(owner) != "strict_path"
        case ast.Attribute(value=ast.Attribute(value=ast.Name("os"), attr="path"), attr=name):
            return f"os.path.{name}" in _FUNCTIONS
        case ast.Attribute(value=ast.Name(module), attr=name):
            return f"{module}.{name}" in _FUNCTIONS
    return False


def test_only_the_exempt_modules_hide_disk_errors() -> None:
    found = {}
    for component in COMPONENTS:
        for path in (ROOT / component).rglob("*.py"):
            if uses := list(lenient_uses(path.read_text())):
                found[str(path.relative_to(ROOT))] = uses
    del found["common/system/strict_path.py"]
    exempt = {module for modules in EXEMPT.values() for module in modules}
    assert {module: found[module] for module in found.keys() - exempt} == {}, "use common/system/strict_path.py"
    assert exempt - found.keys() == set(), "remove these modules from EXEMPT"


@pytest.mark.parametrize(
    "source",
    [
        "path.exists()",
        "(folder / name).is_dir(follow_symlinks=False)",
        "os.path.lexists(path)",
        "filter(os.path.isdir, paths)",
        "filter(Path.is_dir, paths)",
        "to_thread(path.exists)",
        "folder.rglob('*')",
        "os.walk(top)",
        "from os.path import ismount",
    ],
)
def test_each_spelling_is_found(source: str) -> None:
    assert list(lenient_uses(source))
