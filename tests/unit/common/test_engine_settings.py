"""The parts of the engine's configuration that ``pyswarm info`` and ``doctor`` show."""

from pyswarm.common.docker.engine_settings import engine_settings


def test_the_configuration_of_the_engine_is_shown() -> None:
    info = {
        "LoggingDriver": "journald",
        "LiveRestoreEnabled": True,
        "RegistryConfig": {
            "InsecureRegistryCIDRs": ["127.0.0.0/8", "192.0.2.0/24"],
            "IndexConfigs": {"docker.io": {"Secure": True}, "registry.lan:5000": {"Secure": False}},
            "Mirrors": ["https://mirror.lan/"],
        },
    }
    assert engine_settings(info) == {
        "Logging Driver": ["journald"],
        "Registry Mirrors": ["https://mirror.lan/"],
        "Insecure Registries": ["registry.lan:5000", "192.0.2.0/24"],
        "Live Restore Enabled": ["true"],
    }


def test_an_engine_that_is_away_has_no_settings() -> None:
    assert engine_settings({"OSType": "linux", "Warnings": ["it is away"]}) == {}
    assert engine_settings({"RegistryConfig": {"InsecureRegistryCIDRs": ["127.0.0.0/8"]}}) == {}
