"""What the process from which mutants are forked has loaded: pytest, the package and the common fixtures.

None of these modules starts a thread when it is imported.
"""

import gc
import importlib
from types import FunctionType

from locate import ROOT, sources

_OF_TESTS = (
    "hypothesis.strategies pytest pytest_asyncio support.daemon_warnings support.gateway_fakes support.managers "
    "support.requests support.stock_client support.swarm support.user xdist.plugin"
)

gc.disable()
for _file in sources():
    if not _file.endswith("__main__.py"):
        importlib.import_module(f"pyswarm.{_file.removesuffix('.py').removesuffix('/__init__').replace('/', '.')}")
for _name in _OF_TESTS.split():
    importlib.import_module(_name)

#: The loaded functions and methods of each file of the package.
FUNCTIONS: dict[str, list[FunctionType]] = {file: [] for file in sources()}
for _each in gc.get_objects():
    if type(_each) is FunctionType:
        FUNCTIONS.get(_each.__code__.co_filename.removeprefix(f"{ROOT}/"), []).append(_each)
# A collection in a fork would write to these objects, and so copy their pages. tests/conftest.py enables it again.
gc.freeze()
