"""A notification about unsent data stays harmless when it is read after another failover."""

from pathlib import Path

from support.failed_over_database import MIXED, WAL, running_database

from pyswarm.common.types.notify import Notifications, NotifyTarget
from pyswarm.manager.monitoring.notify import alerts


def test_a_notification_leaves_the_deletion_of_unsent_data_to_the_status(tmp_path: Path) -> None:
    with running_database(tmp_path) as db:
        db.up(MIXED)
        db.fail_over()
        (problem,) = db.unsent_problems()
        assert f"delete the files in {WAL}" in problem["Remedy"]
        status, view = db.world.run(db.world.status.without_logs()), db.world.store.view
        stored = Notifications(targets=(NotifyTarget(name="ops"),))
        timers = alerts.observe(alerts.Timers(0), stored, status, view, 0)
        queued = alerts.decide(timers, stored, status, view, alerts.ANNOUNCE_AFTER_S).queued_for("ops")
        (remedy,) = (each.remedy for each in queued if each.id == problem["ID"])
        assert "undoes all writes" in remedy
        assert remedy.endswith("UTC. Once you no longer need the data, 'pyswarm status' shows how to delete it.")
