"""Safeguards of the replacement of the root certificate, and of nodes that come back with an old one."""

from safeguard import Mutant, safeguard

_ROTATION = "unit/manager/ca/test_rotation.py"
_RETURNING = "unit/manager/ca/test_returning.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "managers-renewed-together",
        "managers take up a new root one after the other, so that most of them always work",
        "next_step",
        "    if any(n.id in rotation.told and not (follows(rotation, n) and is_ready(n.id)) for n in managers):\n",
        "    if False:\n",
        f"{_ROTATION}::test_managers_follow_one_after_the_other_and_the_leader_last",
    ),
    safeguard(
        "new-root-before-it-is-trusted",
        "nobody gets a certificate of the new root before all nodes trust it",
        "next_step",
        "    if not all(follows(rotation, node) for node in nodes):\n",
        "    if not all(follows(rotation, node) for node in managers):\n",
        f"{_ROTATION}::test_nobody_gets_a_certificate_of_the_new_root_before_the_workers_trust_it",
    ),
    safeguard(
        "anybody-returns",
        "whoever asks for a member's new certificate has its old key",
        "proven_certificate",
        "key.verify(signature, return_proof_text(cluster_id, request.csr_pem), ec.ECDSA(hashes.SHA256()))",
        "pass",
        f"{_RETURNING}::test_only_the_owner_of_the_old_key_can_ask",
    ),
    safeguard(
        "own-word",
        "a manager that was away does not take its own word for what the others accept",
        "recover_identity",
        "                    accepted = True\n                    continue\n",
        "                    return None\n",
        "component/manager/ca/test_returning.py::test_a_manager_that_was_away_does_not_rely_on_its_own_word",
    ),
    safeguard(
        "life-extended",
        "the owner of a former root cannot extend the life of a certificate",
        "returning_node",
        "        expires_s = min(expires_s, reported.expires_s)\n",
        "        pass\n",
        f"{_RETURNING}::test_whoever_has_a_former_root_cannot_extend_a_certificate",
    ),
    safeguard(
        "unlocked-by-its-host",
        "the key of a locked manager's host does not get a manager's certificate",
        "returning_node",
        "        return ReturningNode(node, peer.is_locked or is_hosts_key)\n",
        "        return ReturningNode(node, peer.is_locked)\n",
        f"{_RETURNING}::test_the_key_of_a_locked_managers_host_does_not_make_it_a_manager",
    ),
    safeguard(
        "private-ca-refused",
        "a CA without a key usage is accepted on every Python, so that backups go on",
        "_without_strict_mode",
        "context.verify_flags &= ~ssl.VERIFY_X509_STRICT",
        "pass",
        "component/common/test_private_cas.py::test_a_private_ca_is_accepted",
    ),
)
