"""Safeguards of revocation, of the audit trail, and of operators' access to their containers."""

from safeguard import Mutant, safeguard

_REVOCATION = "component/test_revocation.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "streams-of-revoked-users",
        "the open streams of a user end when the user is removed or loses rights",
        "gateway/revocation.py",
        "        request.transport.abort()\n",
        "        pass\n",
        f"{_REVOCATION}::test_the_streams_of_a_revoked_user_end_and_those_of_others_go_on",
    ),
    safeguard(
        "refusals-by-role-unaudited",
        "what the gateway refuses is in the audit trail",
        "gateway/app.py",
        "        except RoleRefused:\n            await audit_refusal(request)\n",
        "        except RoleRefused:\n",
        f"{_REVOCATION}::test_refusals_by_role_and_requests_of_removed_users_are_audited_once",
    ),
    safeguard(
        "refusals-push-out-changes",
        "no number of refusals pushes a change out of the audit trail",
        "manager/state/notes.py",
        "self._refusals if _notes_refusal(note) else self._changes",
        "self._changes",
        "component/test_audit.py::test_refusals_never_push_a_change_out_of_the_trail",
    ),
    safeguard(
        "certificates-outlast-their-ca",
        "a rotation of the users' CA also revokes them on connections that are open",
        "manager/access/actions.py",
        'replace(user, certificate="", expires_at',
        "replace(user, expires_at",
        f"{_REVOCATION}::test_a_new_ca_revokes_all_certificates_and_renewed_ones_work_at_once",
    ),
)
