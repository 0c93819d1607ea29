"""Parses the table ``filter`` in the output of ``iptables-save`` into chains and rules. Pure."""

import re
from collections.abc import Iterator, Mapping

from pyswarm.overlay.firewall.rules import UNKNOWN, BaseChain, Field, Hook, Match, Rule, RuleAction, subnet

_HOOKS: Mapping[str, Hook] = {"INPUT": "input", "OUTPUT": "output", "FORWARD": "forward"}
#: The action of each iptables target. NFQUEUE counts as accepting, as the program behind a queue may accept
#: anything.
_ACTIONS = {
    "ACCEPT": RuleAction.ACCEPT, "NFQUEUE": RuleAction.ACCEPT, "DROP": RuleAction.DROP, "REJECT": RuleAction.DROP,
    "RETURN": RuleAction.RETURN,
}  # fmt: skip
_FIELDS: Mapping[str, Field] = {
    "-i": "iif", "-o": "oif", "-s": "saddr", "-d": "daddr", "-p": "protocol", "--sport": "sport",
    "--sports": "sport", "--dport": "dport", "--dports": "dport", "--icmp-type": "icmp_type", "--state": "state",
    "--ctstate": "state", "--dst-type": "daddr_type", "--pkt-type": "packet_type", "--uid-owner": "uid",
}  # fmt: skip
#: The options that are ignored, because every packet matches them as long as packets arrive at a usual rate.
_NEUTRAL = ("-m", "--comment", "--limit", "--limit-burst")
_WORD = re.compile(r'"(?:\\.|[^"\\])*"|\S+')


def base_chains(program: str, saved: str) -> list[BaseChain]:
    """Returns the chains INPUT, OUTPUT and FORWARD of the table ``filter``, parsed from ``saved``, the output of
    ``iptables-save``. ``program`` is the iptables command that manages these rules, such as ``iptables-legacy``.
    """
    lines = ("\n" + saved).partition("\n*filter\n")[2].partition("\nCOMMIT")[0].split("\n")
    policies = {line[1:].split()[0]: line.split()[1] for line in lines if line.startswith(":")}
    rules: dict[str, list[Rule]] = {name: [] for name in policies}
    for line in lines:
        if line.startswith("-A "):
            name, _, text = line.removeprefix("-A ").partition(" ")
            rules.setdefault(name, []).append(_rule(text, policies))
    chains = {name: tuple(chain_rules) for name, chain_rules in rules.items()}
    return [
        BaseChain(program, "filter", name, hook, _ACTIONS[policies[name]], chains)
        for name, hook in _HOOKS.items()
        if name in policies
    ]


def _rule(text: str, chains: Mapping[str, str]) -> Rule:
    """Parses the text of one iptables rule. ``chains`` has the names of the table's chains, to tell a jump from a
    verdict.
    """
    matches: list[Match] = []
    for option, value, is_negated in _options(text):
        if option in ("-j", "-g"):
            if value in chains:
                return Rule(tuple(matches), RuleAction.JUMP if option == "-j" else RuleAction.GOTO, value, text)
            return Rule(tuple(matches), _ACTIONS.get(value, RuleAction.CONTINUE), label=text)
        if option not in _NEUTRAL:
            matches.append(_match(option, value, is_negated))
    return Rule((), RuleAction.CONTINUE, label=text)


def _options(text: str) -> Iterator[tuple[str, str, bool]]:
    """Yields each option in the text of a rule, with the word after the option and whether ``!`` negates it."""
    words = ["", *_WORD.findall(text), ""]
    for before, word, after in zip(words, words[1:], words[2:], strict=False):
        if word.startswith("-") and before != "--comment":
            yield word, after, before == "!"


def _match(option: str, text: str, is_negated: bool) -> Match:
    """Returns the match for one option and its comma-separated values, or `UNKNOWN` if the option or a value is
    not understood.
    """
    try:
        field = _FIELDS[option]
        return Match(field, tuple(_value(field, item) for item in text.split(",")), is_negated)
    except (KeyError, ValueError):
        return UNKNOWN


def _value(field: Field, text: str) -> str | range:
    if field in ("saddr", "daddr"):
        return subnet(text)
    if field in ("sport", "dport", "uid"):
        first, _, last = text.partition(":")
        return range(int(first), int(last or first) + 1)
    if field == "icmp_type":
        return {"8": "echo-request", "8/0": "echo-request", "any": "*"}.get(text, text)
    return re.sub(r"\+$", "*", text) if field in ("iif", "oif") else text.lower()
