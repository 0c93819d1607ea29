"""The table of the Control service's calls agrees with the protocol, and says who may make each call."""

from pyswarm.manager.control.servicer import HANDLERS
from pyswarm.proto.control.calls import CALLS, SERVICE, Effect
from pyswarm.proto.multiplex import STREAM_METHOD


def test_the_table_has_the_methods_and_messages_of_the_protocol() -> None:
    declared = [(call.name, call.request.DESCRIPTOR.name, call.reply.DESCRIPTOR.name) for call in CALLS]
    described = [
        (m.name, m.input_type.name, m.output_type.name) for m in SERVICE.methods if m.name != STREAM_METHOD
    ]
    assert sorted(declared) == sorted(described)


def test_every_call_has_a_handler() -> None:
    assert set(HANDLERS) == set(CALLS)


def test_operators_change_only_services_networks_secrets_and_configs() -> None:
    kinds, verbs = ("Service", "Network", "Secret", "Config"), ("Create", "Update", "Remove")
    free = {call.name for call in CALLS if call.role == "operator" and not call.permission}
    backups = {"BackupVolume", "RestoreVolume", "VerifyBackup", "DownloadBackup", "RemoveBackup"}
    backups |= {"BackupProject", "PlanRestore", "RestoreProject", "PlanUnsentRestore", "RestoreUnsent"}
    backups |= {"PlanDrill", "DrillProject"}
    volumes = {"UpdateVolume", "PlanFailover", "FailoverVolume", "CancelOperation"}
    projects = {"RecordVolume", "SyncVolume", "RecordPaths"}
    projects |= {"CreateDeployment", "UpdateDeployment", "RollbackProject", "RollbackData"}
    domains = {"RenewDomain", "ReleaseDomain"}
    others = backups | volumes | projects | domains | {"StopService", "StartService", "PullService", "CheckImages"}
    others |= {"PromoteService"}
    assert free - others == {verb + kind for kind in kinds for verb in verbs}


def test_only_calls_that_store_nothing_of_the_callers_go_unchecked() -> None:
    unchecked = {call.name for call in CALLS if call.role is None and call.effect is not Effect.READ}
    # GetDomainCA creates the swarm's CA for domains on first use.
    # The handlers of locks check the role themselves, as renewals would flood the audit trail.
    # So does that of DeclareNames, which even a deployment without changes calls.
    assert unchecked == {
        "AuditRefusal",
        "DeclareNames",
        "GetDomainCA",
        "GiveImage",
        "LockProject",
        "UnlockProject",
    }


def test_a_call_with_a_role_is_never_answered_without_the_leaders_check() -> None:
    for call, handler in HANDLERS.items():
        stale = {"stale": True} if "stale" in call.request.DESCRIPTOR.fields_by_name else {}
        assert call.role is None or not handler.local(call.request(**stale)), call.name


def test_no_write_is_sent_to_a_second_manager() -> None:
    assert not [call.name for call in CALLS if call.fails_over and call.effect is Effect.WRITE]
