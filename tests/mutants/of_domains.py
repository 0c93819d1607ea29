"""Safeguards of who gets a domain, and of its certificate."""

from safeguard import Mutant, safeguard

_CLAIMS = "component/manager/control/test_domain_claims.py"
_GRANTED = f"{_CLAIMS}::test_a_limited_operator_gets_only_granted_names_that_no_other_stack_has"
_GIVEN = f"{_CLAIMS}::test_a_limited_operator_keeps_but_cannot_widen_what_an_admin_gave"
_BUNDLES, _PLANS = "unit/common/test_own_certificate.py", "unit/manager/resources/domains/test_certificate_plan.py"
_LOOP = "component/manager/resources/domains/test_certificate_loop.py"
_REVOKING = "component/manager/resources/domains/test_revocation.py"
_REVOCATION_PLANS = "unit/manager/resources/domains/test_revocation_plan.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "domain-taken-twice",
        "of two services that claim a domain at the same moment, one gets it",
        "_service_clash",
        "return taken or domain_clash(view, service)",
        "return taken",
        "unit/manager/resources/allocator/test_domain_invariants.py",
    ),
    safeguard(
        "proxy-displaces-a-program",
        "the first domain is refused while a host's program has the proxy's ports",
        "require_proxy_ports",
        "    if starts_proxy:\n",
        "    if False:\n",
        f"{_CLAIMS}::test_only_hosts_that_would_run_the_proxy_need_its_ports",
    ),
    safeguard(
        "grant-matches-any-suffix",
        "a limited user gets only granted names, and *.NAME only those below NAME",
        "_is_granted",
        "name.endswith(pattern[1:])",
        "name.endswith(pattern[2:])",
        _GRANTED,
    ),
    safeguard(
        "path-below-another-stack",
        "a limited user gets no path of a name that another stack has",
        "require_own_domains",
        "if not sees(user, other, view)]",
        "if False]",
        _GRANTED,
    ),
    safeguard(
        "certificate-of-another-stack",
        "a limited user cannot name another stack's secret as a certificate",
        "_secret_id",
        "secret.id not in visible.secrets and",
        "False and",
        _GIVEN,
    ),
    safeguard(
        "weak-chain-is-accepted",
        "a chain that is damaged, or that haproxy would not load, is refused",
        "_chain",
        "            _check(certificate)\n",
        "            pass\n",
        _BUNDLES,
    ),
    safeguard(
        "older-secret-serves",
        "the secret that changed last serves a name that services share",
        "wanted_certificates",
        "in sorted(secrets)",
        "in secrets",
        f"{_LOOP}::test_the_secret_that_changed_last_serves_a_shared_name",
    ),
    safeguard(
        "order-without-consent",
        "no CA is contacted without --acme-email",
        "acme_server",
        "not settings.acme_email or is_private_name(name)",
        "is_private_name(name)",
        f"{_PLANS}::test_only_an_email_is_consent_and_lets_encrypt_is_verified_with_the_systems_roots",
    ),
    safeguard(
        "private-name-is-ordered",
        "no CA learns of a private name",
        "acme_server",
        " or is_private_name(name)",
        "",
        f"{_PLANS}::test_private_names_are_never_ordered",
    ),
    safeguard(
        "refusal-is-retried-at-once",
        "retries stay within the CA's limit of failed validations",
        "next_failure",
        "    if error.is_refusal:\n",
        "    if False:\n",
        f"{_PLANS}::test_no_hour_has_more_than_five_refusals",
    ),
    safeguard(
        "new-leader-orders-again",
        "a new leader completes the stored order",
        "CertificateOrders.order",
        "record.order or await",
        "await",
        "component/manager/resources/domains/test_acme.py::test_a_change_of_leader_at_each_step_orders_no_second_certificate",
    ),
    safeguard(
        "order-ends-with-its-service",
        "a service that is removed and created again goes on with its order",
        "_kept_until",
        "times.append(record.order.created_at + ORDER_LIFETIME)",
        "pass",
        f"{_PLANS}::test_an_order_outlives_its_service",
    ),
    safeguard(
        "rate-limit-ends-the-order",
        "a rate limit leads to no second order",
        "AcmeClient._step",
        " and status != 429",
        "",
        "component/manager/resources/domains/test_acme.py::test_a_rate_limit_does_not_end_the_order",
    ),
    safeguard(
        "slow-ca-holds-the-order",
        "a CA that trickles its response holds no order for ever",
        "_LimitedAdapter.get_connection_with_tls_context",
        '{"response_class": staticmethod(response_class)}',
        "{}",
        "component/manager/resources/domains/test_acme.py::test_a_response_that_trickles_times_out",
    ),
    safeguard(
        "revoked-without-a-successor",
        "the certificate in use is revoked only once it has a successor",
        "due_times",
        "if entry.certificate == record.issued:",
        "if False:",
        f"{_REVOCATION_PLANS}::test_the_certificate_in_use_is_revoked_only_after_its_successor_has_come",
    ),
    safeguard(
        "revoked-while-served",
        "a certificate that a host still serves is not revoked",
        "wait_until_replaced",
        "if shown == leaf)",
        "if False)",
        f"{_REVOKING}::test_a_certificate_that_a_host_still_serves_is_not_revoked",
    ),
    safeguard(
        "stolen-order-is-served",
        "the key of an order that was under way at a request to revoke is never served",
        "_store_ordered",
        "if record.order is None and revocation.requested(record):",
        "if False:",
        f"{_REVOKING}::test_the_key_of_an_order_that_is_under_way_is_never_served",
    ),
    safeguard(
        "stolen-account-key-stays",
        "after a revocation, the old key of the ACME account orders nothing",
        "_request_revocation",
        "    replace_account_key(tx)\n",
        "",
        f"{_REVOKING}::test_after_the_command_the_old_account_key_orders_nothing_and_renewals_work",
    ),
    safeguard(
        "account-key-is-lost",
        "a key that the CA is just learning is not deleted with the keys before it",
        "forget_account_keys",
        "if key not in obsolete",
        "if False",
        f"{_REVOKING}::test_a_key_that_is_replaced_while_the_ca_learns_it_is_kept",
    ),
    safeguard(
        "https-keys-to-clients",
        "clients get neither the key of the CA for domains nor that of the ACME account",
        "encoded",
        "        obj = replace(obj, https_keys=HttpsKeys())\n",
        "",
        f"{_LOOP}::test_keys_survive_a_snapshot_and_reach_no_client",
    ),
)
