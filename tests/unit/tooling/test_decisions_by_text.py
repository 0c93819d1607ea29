"""No decision reads the words of a message, and no text is replaced without its cause. See ``common/causes.py``.

The checks go by names, so they miss a message that is first put into a variable of another name.
"""

import ast
import re
from collections.abc import Iterator
from functools import cache

import pytest
from support.repository import ROOT

COMPONENTS = ("agent", "cli", "common", "daemon", "gateway", "manager", "overlay", "proto")

#: The names of variables, fields and keys of the API that hold a text for people.
_MESSAGE = re.compile(
    r"(\w+_)?(message|err|error|reason|why|detail|details|refusal|remedy|warning|stderr)|waiting_for"
    r"|Message|Err|Error|Why|Detail|Step|StopReason|WaitingFor"
)
#: The values of a task's ``reason`` that are keywords of the API, which ``test_older_texts.py`` pins. A plan has
#: ``NODE_FITS`` together with its cause.
_KEYWORDS = frozenset(
    {"SCALE", "RESTART", "UPDATE", "_NOT_AN_UPDATE", "NODE_FITS"}
    | {"MADE_BY_UPDATE", "MADE_BY_REBALANCE", "MADE_BY_RESTART"}
)
_TESTS = frozenset({"startswith", "endswith", "partition", "rpartition", "removeprefix", "removesuffix", "find"})
_SEARCHES = frozenset({"search", "match", "fullmatch", "findall"})
_SCRIPT_DECISION = re.compile(
    r"\b(Message|Err|Error|Step|message)\??(\.(includes|startsWith|endsWith|match|indexOf)\(| [!=]== [\"`]\w)"
    r"|\.test\([\w.?]*\b(Message|Err|Error|Step|message)\)"
)

#: The modules and directories that may read words, by the reason.
EXEMPT = {
    "It recognizes the texts of earlier releases.": ("common/older_texts.py",),
    "It only shortens texts for display.": ("common/services/task_texts.py",),
    "It only asks whether one error quotes another.": ("common/errors.py",),
    "They are the adapters of the engine.": (
        "agent/engine/",
        "cli/api/engine_errors.py",
        "cli/deploy/builds/classic.py",
        "common/docker/registry_refusals.py",
        "gateway/engine.py",
    ),
    "They are the adapters of other programs and libraries.": (
        *("agent/volumes/backups/repository.py", "common/backupstores/damage.py"),  # restic
        *("agent/volumes/backups/unpack.py", "daemon/configfile.py"),  # tarfile and tomllib
        *("agent/volumes/moves/rsync.py", "agent/volumes/replication/btrfs.py", "common/system/programs.py"),
        *("cli/api/remote/", "gateway/auth/tls_listener.py"),  # ssh and OpenSSL
        "cli/specs/registry_auth.py",  # credential helpers
        "manager/resources/domains/acme_client.py",
        *("overlay/etcd/", "overlay/firewall/iptables.py", "overlay/linux/nft.py"),
        "proto/errors.py",  # gRPC
    ),
}

#: For each text that has a cause, the fields that hold the text and the cause.
_CAUSE_FIELDS = {
    "err": "causes",
    "message": "causes",
    "stop_reason": "stop_cause",
    "step": "stage",
}


@cache
def _modules() -> dict[str, ast.Module]:
    paths = (path for component in COMPONENTS for path in (ROOT / component).rglob("*.py"))
    return {str(path.relative_to(ROOT)): ast.parse(path.read_text()) for path in paths if "_pb2" not in path.name}


def _is_message(node: ast.expr) -> bool:
    match node:
        case ast.Attribute(attr="step"):
            return True
        case ast.Name(id=name) | ast.Attribute(attr=name) | ast.Subscript(slice=ast.Constant(value=str(name))):
            return bool(_MESSAGE.fullmatch(name))
        case ast.Call(func=ast.Name(id="str"), args=[ast.Name(id=name)]):
            return name in ("exc", "self") or bool(_MESSAGE.fullmatch(name))
        case ast.Call(func=ast.Attribute(attr="get"), args=[ast.Constant(value=str(name)), *_]):
            return bool(_MESSAGE.fullmatch(name))
        case ast.Call(func=ast.Attribute(attr="lower" | "strip", value=text)) | ast.BoolOp(values=[text, *_]):
            return _is_message(text)
    return False


def _is_wording(node: ast.expr) -> bool:
    """Returns whether an expression is or lists a literal with letters, or a constant that is no keyword."""
    match node:
        case ast.Constant(value=str(text)):
            return bool(re.search("[A-Za-z]", text))
        case ast.Name(id=name) | ast.Attribute(attr=name, value=ast.Name()) if name.isupper():
            # The members of an enum are typed.
            return name not in _KEYWORDS and not re.match("[A-Z][a-z]", ast.unparse(node))
        case ast.Tuple(elts=parts) | ast.Set(elts=parts) | ast.List(elts=parts) | ast.JoinedStr(values=parts):
            return any(map(_is_wording, parts))
        case ast.FormattedValue(value=part) | ast.Starred(value=part) | ast.BinOp(left=part):
            return _is_wording(part)
    return False


def _reads_words(node: ast.AST) -> bool:
    match node:
        case ast.Compare(left=left, ops=[ast.In() | ast.NotIn()], comparators=[right]) if _is_message(right):
            return not (isinstance(left, ast.Constant) and _MESSAGE.fullmatch(str(left.value)))
        case ast.Compare(left=left, ops=[ast.Eq() | ast.NotEq() | ast.In() | ast.NotIn()], comparators=[right]):
            return (_is_message(left) and _is_wording(right)) or (_is_message(right) and _is_wording(left))
        case ast.Call(func=ast.Attribute(attr=method, value=text), args=[given, *_]) if method in _TESTS:
            return _is_message(text) and _is_wording(given)
        case ast.Call(func=ast.Attribute(attr=method), args=arguments) if method in _SEARCHES:
            return any(map(_is_message, arguments))
    return False


def decisions(tree: ast.AST) -> Iterator[str]:
    return (f"{node.lineno}: {ast.unparse(node)}" for node in ast.walk(tree) if _reads_words(node))


def replacements_without_cause(tree: ast.AST) -> Iterator[str]:
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and node.keywords and ast.unparse(node.func).endswith("replace"):
            given = {keyword.arg for keyword in node.keywords}
            if any(text in given and cause not in given for text, cause in _CAUSE_FIELDS.items()):
                yield f"{node.lineno}: {ast.unparse(node)}"


def test_only_adapters_and_the_module_of_older_texts_read_the_words_of_messages() -> None:
    exempt = tuple(start for starts in EXEMPT.values() for start in starts)
    found = {name: lines for name, tree in _modules().items() if (lines := list(decisions(tree)))}
    assert {name: lines for name, lines in found.items() if not name.startswith(exempt)} == {}
    assert [start for start in exempt if not any(name.startswith(start) for name in found)] == []


def test_no_text_is_replaced_without_its_cause() -> None:
    found = {name: list(replacements_without_cause(tree)) for name, tree in _modules().items()}
    assert {name: lines for name, lines in found.items() if lines} == {}


def test_no_script_of_the_dashboard_reads_the_words_of_a_message() -> None:
    scripts = [path for path in (ROOT / "cli/dashboard/static").rglob("*.js") if path.parent.name != "vendor"]
    assert scripts
    assert [path.name for path in scripts if _SCRIPT_DECISION.search(path.read_text())] == []
    assert _SCRIPT_DECISION.search('Message.includes("early termination")')
    assert _SCRIPT_DECISION.search("/^update/.test(Status.Message)")


@pytest.mark.parametrize(
    ("code", "is_found"),
    [
        ('task.status.err.startswith("no suitable node")', True),
        ("node.status.message == LEFT", True),
        ('"out of sequence" in str(exc)', True),
        ("any(sign in error.lower() for sign in SIGNS)", True),
        ('CULPRIT.search(status.get("Message", ""))', True),
        ("op.step in (STAGED, CHECKED)", True),
        ("task.reason == act.RESTART", False),
        ("old.status.err != new.status.err", False),
        ("TaskCause.HELD in status.causes", False),
    ],
)
def test_the_check_finds_decisions(code: str, is_found: bool) -> None:
    assert bool(list(decisions(ast.parse(code)))) == is_found


def test_the_check_finds_a_cause_that_would_outlive_its_text() -> None:
    assert list(replacements_without_cause(ast.parse('replace(status, err="")')))
    assert not list(replacements_without_cause(ast.parse('replace(status, err="", causes=())')))
