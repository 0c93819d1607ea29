"""On a real host with a real registry that needs a login and limits its rate: newer images are announced,
rehearsed on a copy of a PostgreSQL database, and deployed.
"""

import json
import re
import shlex
from collections import Counter
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml
from playwright.sync_api import expect
from support import debian_image, postgres
from support.browser import chromium, opened
from support.cluster import Cluster
from support.dashboard import dashboard_of, visit
from support.env import require_binary, wait_until
from support.image_registry import LIMITED_ADDRESS, PASSWORD, USER, client_folder, limited_registry, publish
from support.volume_commands import IDLE, inside, pyswarm
from support.webhook_receiver import notifications_of

pytestmark = [pytest.mark.e2e, pytest.mark.long, pytest.mark.timeout(1800)]

APP, DB = f"{LIMITED_ADDRESS}/shop/app:stable", f"{LIMITED_ADDRESS}/shop/db:15"
QUOTA = 150
_TIMEOUT_S = 600.0
_MANY = f"{LIMITED_ADDRESS}/v2/many/manifests"
_MANIFEST = "application/vnd.docker.distribution.manifest.v2+json"
_PSQL = "/usr/lib/postgresql/15/bin/psql --host=db --username=postgres -At"
#: The migration of each release. The third is valid for an empty table.
MIGRATIONS = {
    1: "create table if not exists orders (email text)",
    2: "alter table orders add column if not exists note text",
    3: "create unique index if not exists one_each on orders (email)",
}


class Site:
    """A swarm of one host that is logged in to the registry. Prints all that its admin reads."""

    def __init__(self, swarm: Cluster, folder: Path, requests: Callable[[], list[str]]) -> None:
        self.swarm, self.lab, self.requests = swarm, swarm.lab, requests
        self._login = client_folder(folder / "client", PASSWORD, LIMITED_ADDRESS)

    def run(self, line: str, exit_code: int = 0) -> str:
        done = self.lab.sh("h1", *shlex.split(line), check=False, timeout_s=_TIMEOUT_S)
        print(f"$ {line}\n{done.stdout}{done.stderr}", flush=True)
        assert done.returncode == exit_code
        return done.stdout + done.stderr

    def publish(self, tag: str, base: str, **env: object) -> str:
        return publish(self.lab, self._login, tag, base, **env)

    def release(self, number: int) -> str:
        return self.publish(APP, debian_image.NAME, RELEASE=number, MIGRATION=MIGRATIONS[number])

    def sql(self, statement: str) -> str:
        return inside(self.swarm, "shop_web", f'{_PSQL} -c "{statement}"').strip()

    def live(self) -> tuple[Any, ...]:
        """Returns the shop's specs, containers and data, and the host's tags."""
        services = {each["Spec"]["Name"]: each["Spec"] for each in self.swarm.get("/services")}
        tags = self.lab.docker("h1", "images", "--format={{.Repository}}:{{.Tag}} {{.ID}}").stdout.splitlines()
        containers = [task.container for name in ("shop_web", "shop_db") for task in self.swarm.running(name)]
        data = self.sql("table orders"), self.sql("select count(*) from pg_indexes where tablename = 'orders'")
        return services, sorted(tag for tag in tags if ":<none>" not in tag), containers, data

    def images(self) -> set[str]:
        specs = (self.swarm.get(f"/services/{name}")["Spec"] for name in ("shop_web", "shop_migrate"))
        return {spec["TaskTemplate"]["ContainerSpec"]["Image"] for spec in specs}


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    require_binary("restic", "rsync")
    folder = tmp_path_factory.mktemp("registry")
    with (
        Cluster.on_a_new_lab("update", hosts=1, managers=1, default_backups=False) as swarm,
        limited_registry(swarm.lab, "h1", folder, QUOTA) as requests,
    ):
        # The tests count the registry's requests, and turn the checks on where they need them.
        pyswarm(swarm, "swarm", "update", "--image-check-every", "0")
        pyswarm(swarm, "login", "-u", USER, "-p", PASSWORD, LIMITED_ADDRESS)
        yield Site(swarm, folder, requests)


def shop_project() -> dict[str, Any]:
    every_second = {"interval": "1s", "timeout": "30s", "start_period": "5m"}
    database = {
        "image": DB,
        "command": ["sh", "-ec", postgres.SERVE_NETWORK.replace("$", "$$")],
        "stop_signal": "SIGINT",
        "volumes": ["data:/data"],
        "healthcheck": {"test": "/usr/lib/postgresql/15/bin/pg_isready --host=127.0.0.1", **every_second},
    }
    migrate = {
        "image": APP,
        "command": ["sh", "-ec", f'{_PSQL} -c "$$MIGRATION"'],
        "depends_on": {"db": {"condition": "service_healthy"}},
    }
    web = {
        "image": APP,
        "command": ["sh", "-c", IDLE.replace("$", "$$")],
        "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
        "healthcheck": {"test": f"{_PSQL} -c 'table orders'", **every_second},
        "deploy": {"labels": {"pyswarm.drill.check": f"{_PSQL} -c 'table orders' | grep -q ann"}},
    }
    return {"services": {"db": database, "migrate": migrate, "web": web}, "volumes": {"data": {}}}


def test_a_good_release_is_deployed_as_rehearsed_and_a_bad_migration_harms_nothing(
    site: Site, tmp_path: Path
) -> None:
    (tmp_path / "compose.yaml").write_text(yaml.safe_dump(shop_project()))
    compose, up = "pyswarm compose -p shop", f"pyswarm compose -p shop -f {tmp_path}/compose.yaml up"
    postgres.import_image(site.swarm, ["h1"])
    site.publish(DB, debian_image.NAME, ROLE="database")
    first = site.release(1)
    site.run(up)
    site.sql("insert into orders values ('ann'), ('ann')")
    site.run(f"{compose} backup")
    assert "nothing to rehearse" in site.run(f"{compose} drill --pull")

    good = site.release(2)
    with notifications_of(site.swarm) as received:
        site.run("pyswarm swarm update --image-check-every 1m")
        wait_until(lambda: any(sent["Event"] == "notice" for sent in received), 400, "the summary", interval_s=2)
        site.run("pyswarm swarm update --image-check-every 0")
    (notice,) = (sent for sent in received if sent["Event"] == "notice")
    assert notice["Title"] == f"A newer image for project shop: {APP}"
    assert notice["Commands"][0] in site.run("pyswarm status")
    assert re.search(rf"shop +shop_migrate +{APP} .*\nshop +shop_web +{APP} ", site.run("pyswarm image outdated"))
    site.run(f"curl -fs --unix-socket {site.lab.socket('h1')} -o {tmp_path}/metrics http://h1/pyswarm/metrics")
    assert f'newer_image_timestamp_seconds{{image="{APP}"' in (tmp_path / "metrics").read_text()

    before = site.live()
    output = site.run(notice["Commands"][0])
    assert f"  old: {first}\n  new: {good}\n" in output
    assert re.search(r"shop_migrate +completed after", output)
    assert "is up to date" in site.run(up)
    assert site.live() == before

    bad = site.release(3)
    site.run(output.splitlines()[-1].partition(": ")[2])
    assert (site.images(), inside(site.swarm, "shop_web", "echo $RELEASE").strip()) == ({good}, "2")
    assert site.sql("select count(*) from orders where note is null") == "2"
    assert "is up to date" in site.run(up)
    assert re.search(r"\n2 .* healthy .*web \(rehearsed image\)", site.run(f"{compose} history"))

    site.sql(f"create temporary table orders (email text); {MIGRATIONS[3]}")
    site.run(f"{compose} backup")
    before = site.live()
    output = site.run(f"{compose} drill --pull", exit_code=1)
    assert f"  old: {good}\n  new: {bad}\n" in output
    assert "Key (email)=(ann) is duplicated" in output
    assert "failed: shop_migrate: it exited with 1. With today's images, the copy passes." in output
    assert site.live() == before

    site.sql("insert into orders values ('bob', 'later')")
    site.run(f"{compose} rollback --data --force")
    assert (site.images(), site.sql("table orders")) == ({first}, "ann\nann")

    site.run(f"{compose} backup")
    site.run("pyswarm service update --detach --label-add pyswarm.drill.pull=true shop_db")
    site.run("pyswarm swarm update --drill-every 7d")

    def verdict() -> str:
        return str(site.swarm.get("/pyswarm/status")["NewerImages"][0]["Verdict"])

    # The failure is reported before today's images have been tried.
    wait_until(lambda: "today's images" in verdict(), _TIMEOUT_S, "the scheduled rehearsal", interval_s=3)
    assert verdict().endswith("With today's images, the copy passes.")
    assert "duplicated" not in site.run("pyswarm status")
    assert ([last["Outcome"] for last in site.swarm.get("/pyswarm/drills")], site.images()) == (
        ["passed"],
        {first},
    )
    with dashboard_of(site.lab, "h1") as address, chromium() as browser, opened(browser, address) as page:
        visit(page, "/")
        expect(page.get_by_role("row").filter(has_text=APP)).to_contain_text("shop_migrate: it exited with 1")
    site.run("pyswarm stack rm --detach=false shop")


def test_30_services_with_10_tags_cost_10_pulls_and_a_rate_limit_ends_the_check(
    site: Site, tmp_path: Path
) -> None:
    tags = [f"{LIMITED_ADDRESS}/many:{number}" for number in range(10)]
    for tag in tags:
        site.publish(tag, "busybox:latest", OF=tag)
    services = {f"s{number}": {"image": tags[number % 10], "deploy": {"replicas": 0}} for number in range(30)}
    (tmp_path / "stack.yml").write_text(yaml.safe_dump({"services": services}))
    site.run(f"pyswarm stack deploy --detach -c {tmp_path}/stack.yml many")
    site.publish(tags[0], "busybox:latest", OF="later")

    def requests_since(start: int) -> Counter[str]:
        found = Counter(re.sub(r"(manifests|blobs)/.*", r"\1", line) for line in site.requests()[start:])
        del found["400 <BADREQ> <BADREQ>"]  # The engine tries TLS first.
        print(dict(found), flush=True)
        return found

    # The engine asks for a tag's digest, for the manifest, and for the small blob that names the platform.
    parts = ("401 GET /v2/", "200 HEAD /v2/many/manifests", "200 GET /v2/many/manifests", "200 GET /v2/many/blobs")
    start = len(site.requests())
    site.run("pyswarm swarm update --image-check-every 1d")
    wait_until(
        lambda: not site.swarm.get("/pyswarm/images/outdated")["Unchecked"], 400, "all checks", interval_s=3
    )
    assert requests_since(start) == dict.fromkeys(parts, 10)
    start = len(site.requests())
    rows = site.run("pyswarm image outdated --format json").splitlines()
    assert [json.loads(row)["Service"] for row in rows if not row.startswith("Left out")] == [
        "many_s0",
        "many_s10",
        "many_s20",
    ]
    assert requests_since(start) == dict.fromkeys(parts, 10)
    layer = json.loads(site.run(f"curl -fs -u {USER}:{PASSWORD} -H 'Accept: {_MANIFEST}' {_MANY}/0"))["layers"][0]
    assert not any(line.endswith(layer["digest"]) for line in site.requests()[start:])

    site.run("pyswarm logout " + LIMITED_ADDRESS)
    assert site.run("pyswarm image outdated", exit_code=1).count("no basic auth credentials") == 10
    pyswarm(site.swarm, "login", "-u", USER, "-p", PASSWORD, LIMITED_ADDRESS)
    site.lab.sh("h1", "curl", "-s", "-u", f"{USER}:{PASSWORD}", f"{_MANY}/0?[1-{QUOTA}]")
    start = len(site.requests())
    output = site.run("pyswarm image outdated", exit_code=1)
    assert (output.count("toomanyrequests"), output.count("rate limit is reached"), "many_s20 " in output) == (
        1,
        9,
        True,
    )
    assert requests_since(start)["429 GET /v2/many/manifests"] == 1
