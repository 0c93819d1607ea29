"""Applied keys of a Compose file, each broken in a way that the comparison with Docker Compose has to notice."""

from safeguard import Mutant, safeguard

COMPARISON = "e2e/test_compose_keys.py::test_each_key_does_what_it_does_with_docker_compose"

MUTANTS: tuple[Mutant, ...] = (
    safeguard(
        "key-cap-drop-lost",
        "cap_drop takes capabilities from the process",
        "kernel_settings",
        "list(spec.capability_drop)",
        "[]",
        COMPARISON,
    ),
    safeguard(
        "key-stop-signal-lost",
        "a container is stopped with its stop_signal",
        "container_config",
        '        ("StopSignal", spec.stop_signal),\n',
        "",
        COMPARISON,
    ),
    safeguard(
        "key-mode-not-octal",
        "the mode of a secret or config is an octal number",
        "_with_numeric_mode",
        'int(reference["mode"], 8)',
        'int(reference["mode"]) % 0o1000',
        COMPARISON,
    ),
    safeguard(
        "key-memswap-limit-without-memory",
        "memswap_limit counts memory and swap together",
        "resources",
        "max(total_bytes - memory_bytes, -1)",
        "max(total_bytes, -1)",
        COMPARISON,
    ),
    safeguard(
        "key-max-attempts-lost",
        "a service is restarted at most max_attempts times",
        "_restart_policy",
        '"MaxAttempts": given["max_attempts"],',
        "",
        COMPARISON,
    ),
)
