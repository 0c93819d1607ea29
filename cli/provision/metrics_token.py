"""Creates, reads and stores the token that protects a host's Prometheus metrics.

The hosts of a swarm normally get the same token, so that one scrape job of Prometheus can read them all.
"""

import base64
import secrets
import shlex
from pathlib import Path

from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.provision.facts import CONFIG_FILE, METRICS_TOKEN_SETTING, ServerFacts, parse_config
from pyswarm.cli.provision.hosts import report
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.system import strict_path
from pyswarm.common.system.text_files import text_of

TOKEN_FILE = "/etc/pyswarm/metrics-token"  # noqa: S105 - a path
#: The script that stores the token and the configuration. The token comes first, as the daemon does not start with
#: the setting and without the file.
_STORE = f"""
mkdir -p "$(dirname {CONFIG_FILE})"
install -m 600 token {TOKEN_FILE}.new
[ ! -e {CONFIG_FILE} ] || chmod --reference={CONFIG_FILE} config
cp -p config {CONFIG_FILE}.new
sync {TOKEN_FILE}.new {CONFIG_FILE}.new
mv {TOKEN_FILE}.new {TOKEN_FILE}
if cmp -s config {CONFIG_FILE}; then rm {CONFIG_FILE}.new; else mv {CONFIG_FILE}.new {CONFIG_FILE}; fi
"""


def new_token() -> str:
    """Returns a new random token for the metrics."""
    return secrets.token_hex(32)


def read_token(host: SshHost, facts: ServerFacts) -> str:
    """Reads over SSH the token that the host's metrics need. Returns an empty text if they need none.

    Raises CliError if the file cannot be read.
    """
    path = facts.metrics_token_file
    if not path:
        return ""
    content = base64.b64decode("".join(host.check(f"base64 < {shlex.quote(path)}")))
    try:
        return text_of(content).strip()
    except ValueError as exc:
        raise CliError(f"cannot read {path}: {exc}") from exc


def read_local_token() -> str:
    """Reads the token that the metrics of this machine's daemon need. Returns an empty text if they need none.

    Raises CliError if a file cannot be read.
    """
    config = Path(CONFIG_FILE)
    try:
        path = parse_config(config.read_bytes()).get(METRICS_TOKEN_SETTING) if strict_path.exists(config) else None
        return text_of(Path(path).read_bytes()).strip() if path else ""
    except (OSError, ValueError) as exc:
        raise CliError(str(exc)) from exc


def config_with_token(facts: ServerFacts) -> bytes | None:
    """Returns the content of the host's ``pyswarmd.toml`` with ``metrics-token-file`` set to the standard path,
    ``/etc/pyswarm/metrics-token``.

    Returns None if the configuration sets it to something else.
    """
    if METRICS_TOKEN_SETTING in facts.settings():
        return facts.config if facts.metrics_token_file == TOKEN_FILE else None
    return f'{METRICS_TOKEN_SETTING} = "{TOKEN_FILE}"\n{text_of(facts.config)}'.encode()


def store_token(host: SshHost, facts: ServerFacts, token: str) -> None:
    """Stores the token on the host, so that requests for its Prometheus metrics need the token from the daemon's
    next start. An empty ``token`` changes nothing.

    No setting is ever removed or replaced. If the host's configuration names a token file at a path of the user's
    own, or names one although ``token`` is empty, this only warns.
    """
    if token and (config := config_with_token(facts)) is not None:
        host.check(_STORE, {"token": f"{token}\n".encode(), "config": config})
    elif token or facts.metrics_token_file:
        report(host, f'warning: it keeps {METRICS_TOKEN_SETTING} = "{facts.metrics_token_file}" in {CONFIG_FILE}')
