"""Safeguards of the JSON of services, which tools compare with what they have sent."""

from safeguard import Mutant, safeguard

_SHOWN = "unit/gateway/test_shown_as_sent.py"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "resources-gain-defaults",
        "a client that asks for no defaults sees the resources that it has sent",
        "without_defaults",
        'if "Resources" in sent.get("TaskTemplate", {}):',
        "if False:",
        f"{_SHOWN}::test_without_defaults_resources_are_as_they_were_sent",
    ),
    safeguard(
        "sent-monitor-is-hidden",
        "a monitor period that was sent is shown, even if it is the default",
        "without_defaults",
        'if name in shown and "Monitor" not in sent[name]:',
        "if name in shown:",
        f"{_SHOWN}::test_without_defaults_only_a_monitor_that_was_sent_is_shown",
    ),
)
