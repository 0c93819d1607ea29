"""Finds the files on which the result of a long part depends, and hashes them.

The inputs of a part are:

- The product: the source, the installer, the lab, the examples and the pinned versions.
- The part's own files, their ``conftest.py`` files, and all modules of the tests that these files import.
- The data and the scripts in each folder of ``tests`` from which the part has a module, and the modules that
  these scripts import. The files of a folder without modules, such as ``tests/golden``, are inputs of every part.
- The pages that the part's modules name by a path that begins with ``docs/``, because some tests run a page's
  commands.
- The list of failed seeds, if the list names one of the part's test files.

Where the rules cannot tell, they count a file as an input, because a needless run costs less than a missed fault.
"""

import ast
import hashlib
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import cache, cached_property
from itertools import accumulate
from pathlib import Path, PurePosixPath

from support.repository import git
from support.seeds import FAILED_SEEDS

PASSES_FILE, CAUGHT_MUTANTS_FILE = "tests/long/passes.json", "tests/mutants/caught.json"
#: The files in which the runs themselves record their results.
_RECORDS = {PASSES_FILE, CAUGHT_MUTANTS_FILE, FAILED_SEEDS}
#: What is at the top of the repository, and is not a part of the product. Neither is a Markdown file
#: outside the examples.
_NOT_PRODUCT = ("tests", "benchmarks", "docs", ".ci", ".links", ".gitignore", "LICENSE", "Makefile")


class Checkout:
    """The files of a checkout at one moment, whether they are committed or not.

    ``own_files`` has the test files or programs of all parts.
    """

    def __init__(self, root: Path, own_files: Iterable[str]) -> None:
        self._own_files = set(own_files)
        listed = git("ls-files", "--cached", "--others", "--exclude-standard", "-z", root=root).split("\0")
        self._files = {name for name in listed if (root / name).is_file()} - _RECORDS
        self._content = cache(lambda name: (root / name).read_bytes())

    def inputs(self, own_files: Iterable[str]) -> set[str]:
        """Returns the inputs of the part that has these test files or programs."""
        used = self._used_by(own_files)
        folders = set(map(_folder_of, used))
        folders_with_modules = set(map(_folder_of, self._used_by_any))
        data = {
            name
            for name in self._files - self._used_by_any
            if name.startswith("tests/")
            and (_folder_of(name) in folders or _folder_of(name) not in folders_with_modules)
        }
        scripts = self._used_by(name for name in data if _folder_of(name) in folders)
        return used | data | scripts | set(filter(_is_product, self._files))

    def hash_of(self, own_files: Iterable[str], command: Iterable[str]) -> str:
        """Returns a hash of a part's inputs and of the words of its command."""
        digest = hashlib.sha256(repr(list(command)).encode())
        for name in sorted(self.inputs(own_files)):
            digest.update(name.encode() + hashlib.sha256(self._content(name)).digest())
        return digest.hexdigest()[:16]

    @cached_property
    def _used_by_any(self) -> set[str]:
        """The files that any part or any other test uses. The other files in ``tests`` are data or scripts."""
        return self._used_by(self._own_files | set(filter(_is_test, self._files)))

    @cached_property
    def _files_by_module(self) -> dict[str, set[str]]:
        """The files that an import may mean. Programs extend ``sys.path``, so each end of a path is a name."""
        found = defaultdict(set)
        for name in self._files:
            if name.startswith(("tests/", "benchmarks/")) and name.endswith(".py"):
                words = name.removesuffix(".py").removesuffix("/__init__").split("/")
                for start in range(len(words)):
                    found[".".join(words[start:])].add(name)
        return found

    def _used_by(self, files: Iterable[str]) -> set[str]:
        """Returns these files, and all files that they use directly or through other files."""
        found: set[str] = set()
        waiting = set(files) & self._files
        while waiting:
            name = waiting.pop()
            found.add(name)
            if name.endswith(".py"):
                waiting |= set(self._used_directly_by(name)) - found
        return found

    def _used_directly_by(self, name: str) -> Iterator[str]:
        if _is_test(name):
            yield from {f"{folder}/conftest.py" for folder in PurePosixPath(name).parents} & self._files
            if name.encode() in self._content(FAILED_SEEDS):
                yield FAILED_SEEDS
        modules, pages = _names_in(self._content(name))
        for module in modules:
            # An import also runs the packages above the module.
            for package in accumulate(module.split("."), "{}.{}".format):
                yield from self._files_by_module.get(package, ())
        for page in pages:
            yield from (file for file in self._files if file == page or file.startswith(f"{page}/"))


@cache
def _names_in(source: bytes) -> tuple[set[str], set[str]]:
    """Returns the dotted names that a module imports, and the pages or folders of the manual that it names."""
    modules: set[str] = set()
    pages: set[str] = set()
    for node in ast.walk(ast.parse(source)):
        match node:
            case ast.Import(names=aliases) | ast.ImportFrom(module=None, names=aliases):
                modules.update(alias.name for alias in aliases)
            case ast.ImportFrom(module=package, names=aliases):
                modules.update(f"{package}.{alias.name}" for alias in aliases)
            case ast.Constant(value=str(text)) if text.startswith("docs/"):
                pages.add(text)
    return modules, pages


def _folder_of(name: str) -> str:
    """Returns the first two steps of a path, such as ``tests/support``."""
    return "/".join(name.split("/")[:2])


def _is_test(name: str) -> bool:
    return PurePosixPath(name).match("test_*.py")


def _is_product(name: str) -> bool:
    top = name.partition("/")[0]
    return top not in _NOT_PRODUCT and (top == "examples" or not name.endswith(".md"))
