"""``node reboot --all`` under load, with a zone at a real BIND."""

import json
import shutil
from collections.abc import Sequence

from support.bind import KEY, ZONE, bind
from support.env import wait_until
from systemd.hosts import HERE, SWITCH
from systemd.laptop import Laptop
from systemd.provider import INTERNET_GATEWAY, Server, booting_again

DOMAIN = f"www.{ZONE}"
#: One replica, so that every drain of its host has to start another first.
_DEPLOY = f"""
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 365 -subj /CN={DOMAIN} \
  -addext subjectAltName=DNS:{DOMAIN} -keyout www.key -out www.crt
cat www.crt www.key | pyswarm secret create www-tls -
pyswarm service create -q --name www --no-resolve-image --domain {DOMAIN} --domain-port 8000 \
  --domain-certificate www-tls --health-cmd 'curl -f localhost:8000' --health-interval 2s --health-retries 30 \
  $(pyswarm service inspect -f '{{{{.Spec.TaskTemplate.ContainerSpec.Image}}}}' shop_web) \
  gunicorn --bind=0.0.0.0:8000 wsgiref.simple_server:demo_app
"""


def reboot_all(laptop: Laptop, servers: Sequence[Server], unlock_key: str) -> list[tuple[str, int]]:
    """No request for the service without data fails. Returns the orders that the shop has confirmed."""
    addresses = {server.public_address for server in servers}
    with bind(laptop.home / "bind", INTERNET_GATEWAY, SWITCH) as dns:
        laptop.sh(_DEPLOY)
        laptop.sh("pyswarm secret create dns-key -", KEY)
        laptop.sh(f"pyswarm domain zone add {ZONE} --provider rfc2136 --server {dns.server} --secret dns-key")
        servers[1].sh("touch /run/reboot-required")
        wait_until(lambda: dns.lookup(DOMAIN) == addresses, 120, "all hosts have records")
        notice = f"$ pyswarm node reboot {servers[1].name}\n"
        wait_until(lambda: notice in laptop.sh("pyswarm status || true"), 120, "status asks for the reboot")
        wait_until(lambda: "old)" in laptop.sh("pyswarm volume ls"), 120, "the database has a standby")
        shutil.copy(HERE / "visitor.py", laptop.home)
        with laptop.start(f"exec venv/bin/python visitor.py {dns.host} {dns.port} {DOMAIN}") as visitor:
            try:
                with booting_again(servers) as booted:
                    said = laptop.sh("pyswarm node reboot --all", unlock_key)
                seen = json.loads(visitor.communicate("", 60)[0])
            finally:
                visitor.kill()
        print(f"{seen['requests']} requests, {len(seen['orders'])} orders, {seen['refused']} refused", flush=True)
        assert sorted(booted) == [server.name for server in servers]
        assert "moving shop_data to its standby" in said, said
        assert dns.lookup(DOMAIN) == addresses
        assert "reboot" not in (status := laptop.sh("pyswarm status")), status
        assert not seen["failures"], seen["failures"]
        laptop.sh(f"pyswarm domain zone rm {ZONE}")
    return list(seen["orders"].items())
