"""The dashboard's views, actions, roles and connections, in a browser."""

import re
import shlex
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, Response, expect
from support.bind import SECRET, ZONE
from support.browser import chromium, opened
from support.cluster import Cluster
from support.dashboard import act, button, dashboard, dashboard_of, page_on, shows, visit
from support.env import wait_until
from support.laptop import Laptop, ssh_access, tls_access
from support.zones import zone_at_bind

from pyswarm.overlay.linux.netns import entered

pytestmark = [pytest.mark.e2e, pytest.mark.long]

STACK = """
x-idle: &idle
  image: busybox:latest
  command:
    - sh
    - -c
    - >-
      trap "exit 0" TERM; [ -z "$$BROKEN" ] || exit 3;
      httpd -p 80; echo order taken; echo "<b>database</b> is slow" >&2; sleep 3600 & wait
services:
  web:
    <<: *idle
    deploy: {replicas: 2, labels: {pyswarm.domain: shop.test, pyswarm.domain.port: "80"}}
  db:
    <<: *idle
    volumes: ["data:/data"]
    deploy: {placement: {constraints: [node.hostname == h2]}}
volumes: {data: {}}
"""
PATH_PROJECT = """
services:
  web:
    image: busybox:latest
    pull_policy: never
    init: true
    command: sh -c "while date > /data/page; do sleep 1; done"
    volumes: ["/srv/data:/data"]
    deploy: {placement: {constraints: [node.hostname == h2]}}
"""
#: A deployment that runs a job backs up the project's data first.
JOB = "  migrate: {image: 'busybox:latest', pull_policy: never, command: 'true', deploy: {mode: replicated-job}}\n"
#: The URL of each view, and a text that it shows once it has its data.
VIEWS = {
    "/": "of 3 ready",
    "/nodes": "manager, leader",
    "/nodes/h2": "shop_db.1",
    "/stacks": "3/3 running",
    "/stacks/shop": "shop_db",
    "/services": "shop_web",
    "/services/shop_web": "shop_web.2",
    "/services/shop_db/update": "No update is under way",
    "/logs?stack=shop": "order taken",
    "/timeline": "pyswarm timeline --since 24h",
    "/events": "shop_web",
    "/audit": "service create",
    "/volumes": "shop_data",
    "/domains": "shop.test",
    "/map": "VXLAN",
    "/shell?service=shop_web": "Not started",
    "/stacks/none": "No such stack",
    "/services/none": "No such service",
    "/nodes/none": "No such node",
    "/none": "No such page",
}


@pytest.fixture(scope="module")
def empty_swarm() -> Iterator[Cluster]:
    with Cluster.on_a_new_lab("dash", hosts=3, managers=3, default_backups=False) as formed:
        yield formed


@pytest.fixture(scope="module")
def swarm(empty_swarm: Cluster, tmp_path_factory: pytest.TempPathFactory) -> Cluster:
    """With the stack ``shop``, and the service ``other`` outside of it."""
    file = tmp_path_factory.mktemp("stack") / "compose.yaml"
    file.write_text(STACK)
    pyswarm(empty_swarm, "service", "create", "-d", "--name=other", "--replicas=0", "busybox:latest")
    pyswarm(empty_swarm, "stack", "deploy", "--detach=false", f"--compose-file={file}", "shop")
    return empty_swarm


@pytest.fixture
def page(empty_swarm: Cluster) -> Iterator[Page]:
    with dashboard_of(empty_swarm.lab, "h1") as url, chromium() as browser, opened(browser, url) as page:
        yield page


def pyswarm(swarm: Cluster, *argv: str) -> str:
    return swarm.lab.sh("h1", "pyswarm", *argv).stdout


def use_shell(page: Page) -> None:
    visit(page, "/services/shop_db")
    page.get_by_role("link", name="Shell in shop_db.1").click()
    button(page, "Start").click()
    expect(page.get_by_role("main")).to_contain_text("Connected")
    page.keyboard.type("echo $((6 * 7)) in $(ls -d /data)\n")
    expect(page.get_by_role("main")).to_contain_text("42 in /data")
    page.keyboard.press("Shift+Escape")
    expect(button(page, "Close")).to_be_focused()
    page.locator(".xterm").click()
    page.keyboard.type("exit 5\n")
    expect(page.get_by_role("main")).to_contain_text("Exited with code 5")


def test_empty_views_say_what_to_do(page: Page) -> None:
    shows(page, "/", "Nothing is broken")
    shows(page, "/stacks", "pyswarm compose up")
    shows(page, "/services", "pyswarm service create")
    shows(page, "/logs", "pyswarm compose up")
    shows(page, "/volumes", "--mount-add")
    shows(page, "/domains", "--domain-add")
    shows(page, "/domains", "No DNS zones")
    shows(page, "/", "Nobody is told of problems")


@pytest.mark.usefixtures("swarm")
def test_each_view_has_a_url_and_fits_a_narrow_window(page: Page) -> None:
    page.set_viewport_size({"width": 400, "height": 800})
    for view, text in VIEWS.items():
        shows(page, view, text)
        assert page.evaluate("document.documentElement.scrollWidth") <= 400, view
    visit(page, "/stacks/shop")
    page.reload()
    expect(page.get_by_role("img", name="Memory in the last hour")).to_be_visible()
    expect(page.get_by_role("banner")).to_contain_text("host h1")


@pytest.mark.usefixtures("swarm")
def test_data_without_a_copy_is_named(page: Page) -> None:
    shows(page, "/", "--volume-backup-every")
    shows(page, "/volumes", "Copy elsewhere")


def test_the_theme_follows_the_system_until_one_is_chosen(page: Page) -> None:
    root = page.locator("html")
    expect(root).to_have_css("color-scheme", "light")
    page.emulate_media(color_scheme="dark")
    expect(root).to_have_css("color-scheme", "dark")
    page.get_by_label("Theme").select_option("light")
    expect(root).to_have_css("color-scheme", "light")
    page.reload()
    expect(root).to_have_css("color-scheme", "light")


def test_an_update_is_followed_slot_by_slot_paused_and_rolled_back(swarm: Cluster, page: Page) -> None:
    main, slots = page.get_by_role("main"), page.get_by_role("table", name="Slots").locator("tbody tr")
    shows(page, "/services/shop_web/update", "No update is under way")
    act(page, "Restart", "pyswarm service update --force shop_web")
    expect(main).to_contain_text("update completed")
    expect(slots).to_have_text([re.compile("Up to date.*shutdown.*running")] * 2)

    # A busy host may report the exit later than the 5 s in which a failure counts by default.
    pyswarm(swarm, "service", "update", "-d", "--env-add=BROKEN=1", "--update-monitor=10m", "shop_web")
    expect(main).to_contain_text("update paused")
    expect(main).to_contain_text(re.compile(r"shop_web.\d failed: non-zero exit \(3\)"))
    expect(slots.filter(has_text="Failing").first).to_contain_text("exit (3)")

    act(page, "Roll back", "pyswarm service rollback shop_web")
    expect(main).to_contain_text("rolled back")
    expect(slots).to_have_text([re.compile("Up to date")] * 2)
    assert "BROKEN=1" not in str(swarm.get("/services/shop_web")["Spec"])


def test_the_wait_of_a_canary_is_shown_and_is_no_failure(swarm: Cluster, page: Page) -> None:
    pyswarm(swarm, "service", "update", "--update-canary=1", "--update-monitor=1s", "--env-add=NEW=1", "shop_web")
    shows(page, "/", " promote shop")
    shows(page, "/", "canary: 0 requests")
    shows(page, "/services/shop_web", "awaits promotion")
    expect(page.get_by_role("main")).not_to_contain_text("update paused")
    pyswarm(swarm, "service", "rollback", "shop_web")


def test_an_action_cannot_be_confirmed_once_it_would_be_another_one(swarm: Cluster, page: Page) -> None:
    dialog = page.get_by_role("dialog")
    pyswarm(swarm, "service", "update", "-d", "--hostname=first", "--replicas=1", "other")
    visit(page, "/services/other")
    button(page, "Roll back").click()
    expect(dialog).to_contain_text(re.compile("Replicas.*1 → 0.*Other changes.*Hostname"))
    seen = swarm.get("/services/other")["Version"]["Index"]
    pyswarm(swarm, "service", "update", "-d", "--hostname=second", "--replicas=0", "other")
    expect(dialog.get_by_role("alert")).to_contain_text("This has changed")
    expect(button(dialog, "Roll back")).to_be_disabled()
    page.keyboard.press("Escape")
    # The same if the click comes before the page knows.
    roll_back = """async (Version) => {
        const { post } = await import("./lib/http.js");
        return post("/services/other/rollback", { body: { Version } }).catch((error) => error.message);
    }"""
    assert "out of sequence" in page.evaluate(roll_back, seen)

    visit(page, "/nodes/h3")
    button(page, "Drain").click()
    pyswarm(swarm, "node", "update", "--availability=drain", "h3")
    expect(button(dialog, "Activate")).to_be_disabled()
    pyswarm(swarm, "node", "update", "--availability=active", "h3")


def test_an_automatic_rollback_disables_the_dialog_of_a_manual_one(swarm: Cluster, page: Page) -> None:
    options = ("--no-resolve-image", "--init", "--update-failure-action=rollback", "--update-monitor=10m")
    wide, narrow = "--label=pyswarm.ports.allow=10.0.0.0/8", "--label-add=pyswarm.ports.allow=10.1.0.0/16"
    pyswarm(swarm, "service", "create", "-d", "--name=fragile", wide, *options, "busybox:latest", "sleep", "3600")
    (old,) = swarm.wait_running("fragile", 1)
    failing = "--args=sh -c 'until [ -e /x ]; do sleep 1; done; false'"
    pyswarm(swarm, "service", "update", "-d", failing, narrow, "fragile")
    visit(page, "/services/fragile")
    button(page, "Roll back").click()
    wait_until(lambda: swarm.wait_running("fragile", 1)[0].id != old.id, 60, "the new task runs")
    swarm.lab.sh("h1", "pyswarm", "service", "exec", "fragile", "touch", "/x", check=False)
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("This has changed")
    expect(button(page.get_by_role("dialog"), "Roll back")).to_be_disabled()
    expect(page.locator("main")).to_contain_text("stays with the new restrictions in pyswarm.ports.allow")
    pyswarm(swarm, "service", "rm", "fragile")


def test_a_view_that_fails_says_so_and_the_others_work(page: Page) -> None:
    page.evaluate("addEventListener('error', (event) => { event.preventDefault(); self.seen = event.message })")
    page.route("**/api/nodes*", lambda route: route.fulfill(json=[{"ID": "without-a-spec"}]))
    shows(page, "/nodes", "This view has failed")
    assert "Cannot read properties of undefined" in page.evaluate("seen")
    shows(page, "/", VIEWS["/"])


def test_actions_at_the_same_moment_all_succeed(swarm: Cluster, page: Page) -> None:
    before = swarm.get("/services/other")["Spec"]["TaskTemplate"]["ForceUpdate"]
    page.evaluate("""async () => {
        const { post } = await import("./lib/http.js");
        const send = (action) => post(`/services/other/${action}`, { body: { Replicas: 0 } });
        await Promise.all(["restart", "restart", "scale"].map(send));
    }""")
    assert swarm.get("/services/other")["Spec"]["TaskTemplate"]["ForceUpdate"] == before + 2


def test_a_project_shows_its_history(swarm: Cluster, page: Page, tmp_path: Path) -> None:
    compose = ("compose", "--project-name=blog", f"--file={tmp_path}/compose.yaml")
    for seconds in (998, 999):
        service = f"{{image: 'busybox:latest', pull_policy: never, init: true, command: sleep {seconds}}}"
        (tmp_path / "compose.yaml").write_text(f"services: {{web: {service}}}")
        pyswarm(swarm, *compose, "up")
    shows(page, "/stacks/blog", "pyswarm compose -p blog rollback 1")
    rows = page.get_by_role("table", name="History").get_by_role("row").filter(has_text="healthy")
    expect(rows).to_have_text([re.compile(r"^2.*web \(args\)"), re.compile(r"^1.*\+web")])
    visit(page, "/services/blog_web")
    button(page, "Roll back").click()
    expect(page.get_by_role("dialog")).to_contain_text(re.compile("stay as they are.*compose -p blog rollback 1"))
    pyswarm(swarm, *compose, "down", "-v")


def test_a_path_is_written_with_its_host_and_a_deployments_backup_is_called_so(
    swarm: Cluster, page: Page, tmp_path: Path
) -> None:
    (swarm.lab.srv("h2") / "data").mkdir()
    compose = ("compose", "--project-name=wiki", f"--file={tmp_path}/compose.yaml")
    (tmp_path / "compose.yaml").write_text(PATH_PROJECT)
    pyswarm(swarm, *compose, "up")
    shows(page, "/", "h2:/srv/data host path")

    pyswarm(swarm, "volume", "update", "h2:/srv/data", "--backup-every=1d", "--backup-max-pause=30s")
    wait_until(lambda: "h2:/srv/data" in pyswarm(swarm, "backup", "ls"), 120, "the path has its first backup")
    (tmp_path / "compose.yaml").write_text(PATH_PROJECT + JOB)
    pyswarm(swarm, *compose, "up")
    shows(page, "/volumes?q=h2:/srv", "/srv/data")
    backups = page.get_by_role("table", name="backups").get_by_role("row").filter(has_text="deployment")
    expect(backups).to_contain_text(["h2:/srv/data"])
    act(page, "Back up", "pyswarm volume backup h2:/srv/data")
    pyswarm(swarm, *compose, "down")


def test_a_project_shows_its_data_with_commands_that_work(swarm: Cluster, page: Page, tmp_path: Path) -> None:
    def row(table: str, text: str) -> Locator:
        return page.get_by_role("table", name=table, exact=True).get_by_role("row").filter(has_text=text)

    def run_command(table: str, text: str, *flags: str) -> None:
        page.reload()
        pyswarm(swarm, *shlex.split(row(table, text).locator("code").inner_text())[1:], *flags)

    (swarm.lab.srv("h2") / "notes").mkdir()
    (swarm.lab.srv("h2") / "notes/first").write_text("note")
    compose = ("compose", "--project-name=notes", f"--file={tmp_path}/compose.yaml")
    project = PATH_PROJECT.replace('"/srv/data:/data"', '"db:/data", "/srv/notes:/files", "/cache"')
    (tmp_path / "compose.yaml").write_text(project + "volumes: {db: {}}")
    pyswarm(swarm, *compose, "up")
    pyswarm(swarm, *compose, "backup")
    shows(page, "/stacks/notes", "No drill has tested")
    expect(row("Data", "notes_db")).to_contain_text(re.compile(r"h2\d+\s?B"))
    expect(row("Data", "h2")).to_have_count(3)
    run_command("Data", "web: /cache")

    pyswarm(swarm, *compose, "restore", "--force")
    run_command("Set aside", "/srv/notes", "--force")
    pyswarm(swarm, *compose, "down", "-v")
    run_command("Set aside", "notes_db")
    run_command("Trash", "notes_db")
    page.reload()
    expect(row("Data", "cache")).to_be_visible()


def test_zones_and_notification_targets_show_their_state_and_no_secret(
    swarm: Cluster, page: Page, tmp_path: Path
) -> None:
    answers: list[str] = []

    def keep_answer(response: Response) -> None:
        if re.search("/pyswarm/(zones|notify)", response.url):
            answers.append(response.text())

    page.on("response", keep_answer)
    with zone_at_bind(swarm, tmp_path):
        shows(page, "/domains", ZONE)
        zones = page.get_by_role("table", name="DNS zones")
        expect(zones).to_contain_text(re.compile(f"{ZONE}.*up to date.*rfc2136"))

    pyswarm(swarm, "notify", "add", "ops", "http://user:s3cret@127.0.0.1:1/s3cret")
    pyswarm(swarm, "notify", "silence", "1h")
    shows(page, "/", "silence ends in")
    expect(page.get_by_role("table", name="notification targets")).to_contain_text(re.compile("ops.*http.*ok"))
    pyswarm(swarm, "notify", "silence", "0")
    pyswarm(swarm, "notify", "rm", "ops")
    page.remove_listener("response", keep_answer)
    assert answers
    assert not [answer for answer in answers if "s3cret" in answer or SECRET in answer]

    # A target counts as failing only after minutes, so the page is given that answer.
    failing = {"Name": "ops", "Scheme": "http", "FailingSince": "2026-01-01T00:00:00Z", "Error": "<b>refused</b>"}
    page.route("**/pyswarm/notify*", lambda route: route.fulfill(json={"Targets": [failing], "SilentUntil": None}))
    page.reload()
    expect(page.get_by_role("table", name="notification targets")).to_contain_text("<b>refused</b>")


def test_a_failed_job_is_marked_in_the_lists(swarm: Cluster, page: Page) -> None:
    job = ("--mode=replicated-job", "--restart-condition=none", "--label=com.docker.stack.namespace=batch")
    pyswarm(swarm, "service", "create", "-d", "--name=batch_import", *job, "busybox:latest", "false")
    for view in ("/services", "/stacks"):
        visit(page, view)
        expect(page.get_by_role("row").filter(has_text="Job batch_import")).to_have_text([re.compile("^batch")])
    pyswarm(swarm, "service", "rm", "batch_import")


def test_a_service_is_scaled_with_the_keyboard_alone(swarm: Cluster, page: Page) -> None:
    def tab_to(target: Locator) -> None:
        expect(target).to_be_visible()
        for _ in range(30):
            page.keyboard.press("Tab")
            if target.evaluate("element => element === document.activeElement"):
                return
        pytest.fail(f"Tab does not reach {target}")

    tab_to(page.get_by_role("navigation").get_by_role("link", name="Services"))
    page.keyboard.press("Enter")
    expect(page.get_by_role("link", name="shop_web")).to_be_visible()
    page.keyboard.press("/")
    page.keyboard.type("oth")
    expect(page.get_by_role("link", name="shop_web")).to_have_count(0)
    tab_to(page.get_by_role("link", name="other"))
    page.keyboard.press("Enter")
    tab_to(button(page, "Scale"))
    page.keyboard.press("Enter")
    expect(page.get_by_label("Replicas")).to_be_focused()
    page.keyboard.press("Escape")
    expect(page.get_by_role("dialog")).to_have_count(0)
    expect(button(page, "Scale")).to_be_focused()
    page.keyboard.press("Enter")
    expect(page.get_by_label("Replicas")).to_be_focused()
    page.keyboard.press("ArrowUp")
    expect(page.get_by_role("dialog")).to_contain_text("pyswarm service scale other=1")
    page.keyboard.press("Enter")
    expect(page.get_by_role("status").filter(has_text="Scaling other")).to_be_attached()
    assert swarm.get("/services/other")["Spec"]["Mode"] == {"Replicated": {"Replicas": 1}}
    pyswarm(swarm, "service", "scale", "-d", "other=0")


@pytest.mark.usefixtures("swarm")
def test_a_node_names_the_services_that_cannot_continue_without_it(page: Page) -> None:
    shows(page, "/nodes/h2", "Cannot lose h2: shop_db")


def test_a_node_is_drained_and_a_volume_backed_up(swarm: Cluster, page: Page) -> None:
    visit(page, "/nodes/h3")
    act(page, "Drain", "pyswarm node update --availability drain")
    assert swarm.get("/nodes/h3")["Spec"]["Availability"] == "drain"
    act(page, "Activate", "pyswarm node update --availability active")
    assert swarm.get("/nodes/h3")["Spec"]["Availability"] == "active"

    visit(page, "/volumes?q=shop_data")
    act(page, "Back up", "pyswarm volume backup h2/shop_data")
    expect(page.get_by_role("table", name="backups")).to_contain_text("h2/shop_data")
    assert pyswarm(swarm, "backup", "ls", "-q", "shop_data")


@pytest.mark.usefixtures("swarm")
def test_logs_are_searched_and_a_shell_is_used(page: Page) -> None:
    log = page.get_by_role("log")
    shows(page, "/logs?service=shop_db", "order taken")
    page.get_by_label("Search the logs").fill("slow")
    expect(log).not_to_contain_text("order taken")
    expect(log).to_contain_text("<b>database</b> is slow")
    assert page.url.endswith("q=slow")
    use_shell(page)


def is_sleeping(swarm: Cluster) -> bool:
    return "sleep 4711" in pyswarm(swarm, "service", "exec", "shop_db", "ps")


def sleep_in_shell(swarm: Cluster, page: Page) -> None:
    visit(page, "/shell?service=shop_db")
    button(page, "Start").click()
    expect(page.get_by_role("main")).to_contain_text("Connected")
    page.keyboard.type("exec sleep $((4700 + 11))\n")
    wait_until(lambda: is_sleeping(swarm), 30, "the command runs")


def test_a_shell_ends_when_its_view_is_left(swarm: Cluster, page: Page) -> None:
    sleep_in_shell(swarm, page)
    visit(page, "/")
    wait_until(lambda: not is_sleeping(swarm), 30, "the command has ended")


def test_a_shell_ends_with_the_dashboard(swarm: Cluster, tmp_path: Path) -> None:
    """Over SSH, whose transport has signal handlers of its own."""
    laptop = Laptop(swarm.lab, tmp_path / "laptop")
    host = f"--host=ssh://root@manager{swarm.socket('h1')}"
    with ssh_access(laptop, "h1", tmp_path / "sshd"), entered(f"/run/netns/{swarm.lab.netns('sw')}"):
        with ExitStack() as running, chromium() as browser:
            url = running.enter_context(dashboard("pyswarm", host, env=laptop.env))
            with opened(browser, url) as page:
                sleep_in_shell(swarm, page)
                running.close()
        wait_until(lambda: not is_sleeping(swarm), 30, "the command has ended")


def test_over_tls_users_have_their_roles_and_stacks(swarm: Cluster, tmp_path: Path) -> None:
    laptop = Laptop(swarm.lab, tmp_path)
    with tls_access(laptop, swarm, "--role=viewer"), page_on(laptop) as page:
        expect(page.get_by_role("banner")).to_contain_text("ann, viewer")
        expect(page.get_by_role("navigation")).not_to_contain_text("Audit")
        needs = {"/audit": "role admin", "/volumes": "role operator", "/shell?service=shop_web": "role operator"}
        for view in ("/", "/nodes/h2", "/stacks/shop", "/logs?stack=shop", "/domains", "/map", *needs):
            shows(page, view, needs.get(view) or VIEWS[view])
        visit(page, "/services/shop_web")
        expect(button(page, "Scale")).to_be_disabled()
        expect(button(page, "Scale")).to_have_accessible_description("Needs the role operator")

        pyswarm(swarm, "user", "update", "ann", "--role=operator", "--stack=shop")
        page.reload()
        expect(page.get_by_role("banner")).to_contain_text("ann, operator of shop")
        for view in (
            "/",
            "/nodes",
            "/nodes/h2",
            "/stacks/shop",
            "/logs?stack=shop",
            "/volumes",
            "/domains",
            "/map",
        ):
            shows(page, view, VIEWS[view])
        shows(page, "/shell?service=shop_web", "needs the permission exec")
        shows(page, "/services/other", "No such service")
        visit(page, "/nodes/h2")
        expect(button(page, "Drain")).to_be_disabled()
        visit(page, "/services/shop_web")
        act(page, "Restart", "pyswarm service update --force shop_web")
        expect(page.get_by_role("main")).to_contain_text("update completed")


def test_over_ssh_a_lost_connection_is_shown_until_it_is_back(swarm: Cluster, tmp_path: Path) -> None:
    laptop = Laptop(swarm.lab, tmp_path / "laptop")
    laptop.run("docker", "context", "create", "far", "--docker", f"host=ssh://root@manager{swarm.socket('h3')}")
    with ssh_access(laptop, "h3", tmp_path / "sshd") as log, page_on(laptop, "--context=far") as page:
        expect(page.get_by_role("banner")).to_contain_text("context far")
        shows(page, "/logs?stack=shop", "order taken")
        use_shell(page)
        shows(page, "/services", "shop_web")
        assert log.read_text().count("Accepted publickey") == 1

        swarm.lab.cut("h3")
        try:
            expect(page.get_by_role("alert").first).to_contain_text("Connection lost")
            pyswarm(swarm, "service", "create", "-d", "--name=meanwhile", "--replicas=0", "busybox:latest")
        finally:
            swarm.lab.heal("h3")
        expect(page.get_by_role("link", name="meanwhile")).to_be_visible()
        expect(page.get_by_role("alert")).to_have_count(0)
    swarm.wait_ready()


def test_the_page_opens_while_the_engine_is_down(swarm: Cluster, page: Page) -> None:
    swarm.lab.kill("h1", "engine")
    try:
        page.reload()
        expect(page.get_by_role("banner")).to_contain_text("admin")
        shows(page, "/events", "shop_web")
        shows(page, "/nodes", "ready, with a problem")
    finally:
        swarm.lab.start("h1", "engine")
    swarm.wait_ready()


def test_logs_say_that_an_engine_is_down_and_continue_afterwards(swarm: Cluster, page: Page) -> None:
    main, notice = page.get_by_role("main"), "Lines may be missing. Docker does not work on node h2."
    shows(page, "/logs?service=shop_db", "Following")
    swarm.lab.kill("h2", "engine")
    try:
        expect(main).to_contain_text(notice)
        page.reload()
        expect(main).to_contain_text(notice)
        expect(main).not_to_contain_text("Following")
    finally:
        swarm.lab.start("h2", "engine")
    expect(main).to_contain_text("Following")
    expect(page.get_by_role("log")).to_contain_text("order taken")
    swarm.wait_ready()


def test_logs_reconnect_after_a_restart_of_the_daemon_and_repeat_no_line(swarm: Cluster, page: Page) -> None:
    def write(text: str) -> None:
        pyswarm(swarm, "service", "exec", "writer", "sh", "-c", f"echo {text} >/proc/1/fd/1")
        expect(page.get_by_role("log")).to_contain_text(text)

    pyswarm(swarm, "service", "create", "--name=writer", "--no-resolve-image", "busybox:latest", "sleep", "3600")
    shows(page, "/logs?service=writer", "Following")
    write("before the restart")
    swarm.lab.kill("h1", "daemon", "TERM")
    try:
        expect(page.get_by_role("main")).to_contain_text("Not connected")
    finally:
        swarm.lab.start("h1", "daemon")
    swarm.wait_ready()
    write("after the restart")
    expect(page.get_by_role("log").get_by_text("before the restart")).to_have_count(1)
    pyswarm(swarm, "service", "rm", "writer")


def test_without_a_quorum_the_last_state_is_shown_and_nothing_can_be_changed(swarm: Cluster) -> None:
    for host in ("h2", "h3"):
        swarm.lab.kill(host, "daemon", "TERM")
    wait_until(lambda: swarm.get("/pyswarm/status")["Stale"], 60, "h1 has no leader")
    with dashboard_of(swarm.lab, "h1") as url, chromium() as browser, opened(browser, url) as page:
        expect(page.get_by_role("alert")).to_contain_text("This manager reaches no leader")
        shows(page, "/", "cannot reach the other managers")
        shows(page, "/nodes", "unknown, was ready")
        for view in ("/nodes/h2", "/stacks/shop", "/volumes", "/domains", "/services/shop_db/update"):
            shows(page, view, VIEWS[view])
        expect(button(page, "Scale")).to_have_accessible_description("Needs a quorum of managers")
        visit(page, "/logs?service=shop_db")
        expect(page.get_by_role("main")).to_contain_text("Lines may be missing. Manager h1 cannot reach the other")
        shows(page, "/map", "needs a leader")

        swarm.lab.mend(swarm.hosts)
        expect(page.get_by_role("alert")).to_have_count(0)
        expect(page.get_by_role("main")).to_contain_text("3 hosts")


def test_a_locked_manager_says_how_to_unlock_it(swarm: Cluster) -> None:
    lab = swarm.lab
    lab.sh("h1", "pyswarm", "swarm", "update", "--autolock")
    key = lab.sh("h1", "pyswarm", "swarm", "unlock-key", "-q").stdout.strip()
    wait_until((lab.datadir / "h2/pyswarm/manager/identity").exists, 20, "h2 has locked its disk")
    with dashboard_of(lab, "h2") as url, chromium() as browser, opened(browser, url) as page:
        expect(page.get_by_role("banner")).to_contain_text("Live")
        lab.kill("h2", "daemon", "KILL")
        lab.start("h2", "daemon")
        expect(page.get_by_role("alert")).to_contain_text("The swarm is locked.")
        expect(page.get_by_role("alert")).to_contain_text("Run pyswarm swarm unlock")
        lab.sh("h2", "sh", "-c", f"echo {key} | pyswarm swarm unlock")
        expect(page.get_by_role("alert")).to_have_count(0)
    lab.sh("h1", "pyswarm", "swarm", "update", "--autolock=false")


def test_the_page_says_that_the_command_has_ended(empty_swarm: Cluster) -> None:
    with (
        chromium() as browser,
        ExitStack() as command,
        opened(browser, command.enter_context(dashboard_of(empty_swarm.lab, "h1"))) as page,
    ):
        expect(page.get_by_role("banner")).to_contain_text("Live")
        command.close()
        expect(page.get_by_role("alert")).to_contain_text("pyswarm dashboard is no longer running")
