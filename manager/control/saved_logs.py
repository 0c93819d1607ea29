"""Finds the saved logs that a reader asks for. The managers keep no list of them, so all nodes are asked.

- A service that exists has the saved logs with its ID. It never has those of an earlier service of its name.
- A name or a stack stands for the services that have been removed.
- A limited user gets only the logs of the user's stacks. As for a task, the stack is that of the log's service, or
  the stack that the node has recorded if the service is gone.
"""

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import NotFound
from pyswarm.common.security.origin import ORIGIN
from pyswarm.common.text import abridged, excerpt
from pyswarm.common.types import Task
from pyswarm.common.types.saved_logs import SavedLog, SavedLogQuery
from pyswarm.manager.access.users import callers_view, require_caller, sees
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.control.asked_nodes import has_reported
from pyswarm.manager.nodes.logs.target import NO_LOGS, FoundLogs
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.proto import queries
from pyswarm.proto.v1 import logs_pb2 as pb


async def find_saved(store: Store, broker: QueryBroker, request: pb.ReadLogsRequest) -> FoundLogs:
    """Returns the saved logs that the request asks for and its sender may see. Raises NotFound if the request
    names a task, service or stack of which the swarm knows nothing.
    """
    is_of_removed = request.HasField("removed")
    since_s = float(request.options.since) if request.options.since else None
    if is_of_removed:
        query = SavedLogQuery(refs=tuple(request.removed.refs), stack=request.removed.stack, since_s=since_s)
    elif request.service_id and request.options.saved and since_s is not None:
        query = SavedLogQuery(refs=(request.service_id,), since_s=since_s)
    else:
        return NO_LOGS
    asked = (node.id for node in store.view.nodes.values() if has_reported(node))
    answers = await broker.ask_all(queries.FIND_SAVED_LOGS, dict.fromkeys(asked, query))
    view = store.view
    user = require_caller(view, ORIGIN.get())

    def is_wanted(log: SavedLog) -> bool:
        if not is_of_removed:
            # Another stack may have a service whose name is this service's ID.
            return log.service_id == request.service_id
        if log.service_id in view.services and not any(map(log.is_of_task, query.refs)):
            return False
        task = Task(id=log.task_id, service_id=log.service_id, service_labels={STACK_LABEL: log.stack})
        return user is None or sees(user, task, view)

    logs = [(node_id, log) for node_id, own in sorted(answers.replies.items()) for log in own if is_wanted(log)]
    has_all_tasks = query.refs and all(any(log.is_of_task(ref) for _, log in logs) for ref in query.refs)
    found = FoundLogs(logs, () if has_all_tasks else sorted(answers.failed))
    if is_of_removed and not request.began_ns:
        _require_known(query, found, callers_view(view))
    return found


def _require_known(query: SavedLogQuery, found: FoundLogs, view: View) -> None:
    """Raises NotFound unless each name in the query belongs to a log that was found, or to an existing service."""
    remark = "" if query.since_s is None else ", and no saved log of it reaches into that time"
    if found.absent:
        names = abridged([view.nodes.display_name(node_id) for node_id in found.absent])
        remark = f". A node that is not available may have a saved log of it: {names}"
    for ref in query.refs:
        has_log = any(log.is_of_task(ref) or log.is_of_service(ref) for _, log in found.logs)
        if not has_log and view.services.by_name(ref) is None:
            raise NotFound(f"no such task or service: {excerpt(ref)}{remark}")
    stacks = (service.spec.labels.get(STACK_LABEL) for service in view.services.values())
    if not (query.refs or found.logs or query.stack in stacks):
        raise NotFound(f"no such stack or project: {excerpt(query.stack)}{remark}")
