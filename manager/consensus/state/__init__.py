"""The cluster's state: a replicated store of immutable objects."""

from pyswarm.manager.consensus.state.entry import Stored
from pyswarm.manager.consensus.state.event import Event
from pyswarm.manager.consensus.state.loop import StoreLoop
from pyswarm.manager.consensus.state.machine import CorruptStateError
from pyswarm.manager.consensus.state.store import Store
from pyswarm.manager.consensus.state.tables import Table, TaskTable
from pyswarm.manager.consensus.state.transaction import MAX_CHANGES, ChangeTooLarge, Transaction
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.consensus.state.watch import ResyncRequired, Watch

__all__ = [
    "MAX_CHANGES",
    "ChangeTooLarge",
    "CorruptStateError",
    "Event",
    "ResyncRequired",
    "Store",
    "StoreLoop",
    "Stored",
    "Table",
    "TaskTable",
    "Transaction",
    "View",
    "Watch",
]  # fmt: skip
