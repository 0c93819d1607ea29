"""Safeguards of what is shown about domains and their requests."""

from safeguard import Mutant, safeguard

_COMMANDS = "component/manager/resources/domains/test_domain_commands.py"
_LIMITED = f"{_COMMANDS}::test_a_limited_user_sees_and_renews_only_their_own_domains"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "service-metrics-for-everybody",
        "the metrics port names services only with a token, or on request",
        "MetricsPage.text",
        "metrics if self._with_names else",
        "metrics if True else",
        "component/daemon/test_metrics.py::test_services_are_named_only_with_a_token_or_on_request",
    ),
    safeguard(
        "undeclared-label-served",
        "without a token, a metric is served only if its declaration allows every label",
        "without_names",
        "if any(",
        "if all(",
        "component/daemon/test_metrics.py::test_a_metric_is_private_unless_its_declaration_allows_every_label",
    ),
    safeguard(
        "hashed-label-in-clear-text",
        "without a token, a digest replaces the name of a network and the text of an error",
        "_hashed",
        "isinstance(label, HashedLabel)",
        "False",
        "component/daemon/test_metrics.py::test_refused_packets_and_failures_keep_their_series_without_names",
    ),
    safeguard(
        "all-domains-listed",
        "a limited user sees only the domains of their stacks",
        "DomainControl.statuses",
        "callers_view(self._store.view), Slices",
        "self._store.view, Slices",
        _LIMITED,
    ),
    safeguard(
        "all-domains-renewed",
        "a limited user renews only the certificates of their stacks",
        "DomainControl.renew",
        "callers_view(tx.view).services",
        "tx.view.services",
        _LIMITED,
    ),
)
