"""Tells which texts of a swarm may hold a credential, so that neither an export nor a diff shows them. Pure."""

import re

#: What a diff shows in place of such a text.
HIDDEN = "(hidden)"
#: The keys whose texts are free-form, so that users may keep credentials in them.
FREE_FORM_KEYS = frozenset(
    {"Command", "Args", "Test", "Labels", "ContainerLabels", "Options", "DriverOpts"}
    | {"labels", "log_opt", "driver_opts", "server", "acme_directory"}
)
#: The files and digests whose names only look like credentials.
_HARMLESS = re.compile(r"(?<=/run/)secrets(?=/)/[\w.-]*|sha256:[0-9a-f]{64}")
_CREDENTIAL = re.compile(
    r"""
    # A URL or a data source with a password, a query or a token.
      ://[^\s/]{0,999}@ | ://\S{0,999}(?:\?|/(?=[a-z_-]{0,99}[0-9])[\w:-]{20}) | :[^\s/:@]{1,200}@(?!sha256)
    # A word for a credential.
    | passw | passphrase | pass\b(?<!_pass)(?<!bypass) | (?<!proxy)(?<!gi)(?<!rpc)_pass\b | pwd\b | secret
    | (?<!server_)token | credential | (?:basic|master)auth | authorization | bearer | webhook
    | (?:api|access|private|encryption).?key
    | (?:key|auth|psk|dsn|salt|community)["']?[ ]?[=:][ ]?(?![\s/]) | -[\w.]{0,40}(?:key|auth|psk|dsn)[ ](?![/-])
    # A password's hash, or a long word of letters and digits.
    | \$(?:1|2[aby]|apr1|[56]|argon2[a-z]{1,2})\$ | \{S?SHA\}
    | (?<![a-z0-9])(?=[a-z]{0,99}[0-9])(?=[0-9]{0,99}[a-z])[a-z0-9]{20}
    | (?-i:
      # A variable.
        (?<![\w.-])[A-Z][A-Z0-9_]{0,99}=[^\s/$]
      # A short option by which common programs take a credential, unless its value is a port, a path or a URL.
      | (?<![^\s"'])-(?:
            [aAkKpPsStw][ =](?![0-9]{1,5}(?!\S)|https?://)[^-/$]
          | p(?!ort|ath|rint)[^\s$] | [uU][ =]?\S{1,99}[:;%]
        )
    )
    """,
    re.IGNORECASE | re.VERBOSE,
)


def may_be_secret(text: str) -> bool:
    """Returns whether a text, such as a command line or a config, may hold a credential."""
    return _CREDENTIAL.search(_HARMLESS.sub("", text)) is not None
