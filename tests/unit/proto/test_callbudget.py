"""How long calls of a node wait that asks for more than its share."""

from pyswarm.proto.callbudget import CALL_S, MAX_WAIT_S, SAVED_S, SHARE, CallBudget, cost_s
from pyswarm.proto.v1 import dispatcher_pb2


def test_a_node_may_use_what_it_saved_up_and_waits_after_that() -> None:
    budget, now_s = CallBudget(), 1000.0
    saved = round(SAVED_S / CALL_S)
    assert {budget.wait_s(CALL_S, now_s) for _ in range(saved - 1)} == {0.0}
    waits = [budget.wait_s(CALL_S, now_s) or 0.0 for _ in range(100)]
    assert waits == sorted(waits)
    assert 0.9 * 100 * CALL_S / SHARE < waits[-1] <= 101 * CALL_S / SHARE


def test_in_the_long_run_a_node_gets_its_share_whatever_it_asks_for() -> None:
    budget, now_s, served = CallBudget(), 1000.0, 0
    for _ in range(100):
        for _ in range(1000):
            served += budget.wait_s(CALL_S, now_s) is not None
        now_s += 1.0
    assert served * CALL_S < 100 * SHARE + SAVED_S + MAX_WAIT_S * SHARE + 0.1


def test_a_refused_call_is_not_counted() -> None:
    budget, now_s = CallBudget(), 1000.0
    while budget.wait_s(0.01, now_s) is not None:
        pass
    assert budget.wait_s(0.01, now_s + 1.0) is not None


def test_a_call_costs_more_with_its_size_and_with_what_it_does() -> None:
    heartbeat, report = "/pyswarm.v1.Dispatcher/Heartbeat", "/pyswarm.v1.Dispatcher/UpdateTaskStatus"
    large = dispatcher_pb2.UpdateTaskStatusRequest(
        updates=[dispatcher_pb2.TaskStatusUpdate(task_id="a", status=bytes(1024 * 1024))]
    )
    assert cost_s(heartbeat, dispatcher_pb2.HeartbeatRequest()) == CALL_S
    assert cost_s(report, large) > 20 * CALL_S
    assert cost_s("/pyswarm.v1.CA/Renew", object()) > CALL_S
