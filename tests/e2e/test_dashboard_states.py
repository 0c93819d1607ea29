"""What the dashboard says about a manager and a worker is true, and its lists and logs are usable."""

import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Locator, Page, Route, expect
from support.browser import chromium, opened
from support.cluster import Cluster
from support.dashboard import act, button, dashboard_of, shows, visit
from support.env import wait_until

pytestmark = [pytest.mark.e2e, pytest.mark.long]

PHONE = {"width": 360, "height": 740}
LONG_NAME = "a_service_whose_name_has_exactly_fifty_eight_characters_xx"
SHOP = """
x-idle: &idle
  image: busybox:latest
  init: true
  command: sh -c '[ -z "$$BROKEN" ] || exit 3; echo order taken; echo taken order; echo api is slow; sleep 3600'
services:
  api: *idle
  db:
    <<: *idle
    volumes: ["data:/data", "thumbnails:/thumbnails"]
    deploy: {placement: {constraints: [node.hostname == h2]}}
volumes: {data: {}, thumbnails: {}}
"""
BLOG = """
services:
  web:
    image: busybox:latest
    init: true
    command: sleep 3600
    environment: [RELEASE=%d]
    deploy: {replicas: 2, update_config: {monitor: 1s}, labels: {pyswarm.update.canary: "1"}}
"""


def pyswarm(swarm: Cluster, *argv: str) -> str:
    return swarm.lab.sh("h1", "pyswarm", *argv).stdout


def create(swarm: Cluster, name: str, script: str, *options: str) -> None:
    options += ("-d", "--init", "--no-resolve-image", f"--name={name}")
    pyswarm(swarm, "service", "create", *options, "busybox:latest", "sh", "-c", script)


@pytest.fixture(scope="module")
def swarm(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """With the project ``shop``, and an idle service that has a long name."""
    file = tmp_path_factory.mktemp("shop") / "compose.yaml"
    file.write_text(SHOP)
    with Cluster.on_a_new_lab("states", hosts=2, managers=1, default_backups=False) as formed:
        pyswarm(formed, "stack", "deploy", "--detach=false", "--resolve-image=never", f"-c{file}", "shop")
        create(formed, LONG_NAME, "true", "--replicas=0")
        yield formed


@pytest.fixture
def page(swarm: Cluster) -> Iterator[Page]:
    with dashboard_of(swarm.lab, "h1") as url, chromium() as browser, opened(browser, url) as page:
        yield page


def table(page: Page, name: str) -> Locator:
    return page.get_by_role("table", name=name, exact=True)


def row(page: Page, table_name: str, text: str) -> Locator:
    return table(page, table_name).get_by_role("row").filter(has_text=text)


def fits_its_width(page: Page) -> bool:
    """Returns whether no table has to be scrolled sideways."""
    is_whole = "box => box.scrollWidth <= box.clientWidth"
    return all(scroller.evaluate(is_whole) for scroller in page.locator(".table-scroll").all())


def test_the_first_screen_lists_the_hosts_and_stacks(page: Page) -> None:
    expect(table(page, "Hosts").locator("tbody tr")).to_have_text([re.compile(f"^h{n}ready") for n in (1, 2)])
    expect(row(page, "Stacks", "shop")).to_contain_text(re.compile("healthy.*2/2 running"))
    expect(page.get_by_role("main")).to_contain_text("Cannot lose h1: the managers would lose their quorum")
    expect(page.get_by_role("main")).to_contain_text(re.compile(r"Cannot lose h2: [^.]*shop[^.]* would not"))


def test_a_phone_shows_whole_rows_and_the_other_columns_on_request(page: Page) -> None:
    page.set_viewport_size(PHONE)
    views = {"/": "2/2", "/nodes": "h2", "/volumes": "Back up", "/events": LONG_NAME, "/services": LONG_NAME}
    for view, text in views.items():
        shows(page, view, text)
        assert fits_its_width(page), view
    memory = page.get_by_role("columnheader", name="Memory")
    expect(memory).to_have_count(0)
    button(page, "More columns").click()
    expect(memory).to_be_visible()


def test_a_list_keeps_its_order_page_and_position(page: Page) -> None:
    def many(route: Route) -> None:
        first = route.fetch().json()[0]
        route.fulfill(
            json=[{**first, "ID": f"{n}", "Spec": {**first["Spec"], "Name": f"s{n}"}} for n in range(120)]
        )

    def is_as_before() -> None:
        expect(table(page, "Services").get_by_role("link").first).to_have_text("s69")
        expect(page.get_by_role("link", name="s25", exact=True)).to_be_in_viewport()

    page.route("**/api/services?*", many)
    visit(page, "/services")
    for name in ("Name", "Name", "Next"):
        page.get_by_role("button", name=name).click()
    expect(page.get_by_role("link", name="s69", exact=True)).to_be_in_viewport()
    page.get_by_role("link", name="s25", exact=True).click()
    expect(page.get_by_role("heading", name="s25")).to_be_in_viewport()
    page.go_back()
    is_as_before()
    page.reload()
    is_as_before()
    page.unroute_all(behavior="ignoreErrors")


def test_filters_find_names_and_volumes_do_not_look_unprotected(swarm: Cluster, page: Page) -> None:
    shows(page, "/services?q=test", "Nothing matches")
    pyswarm(swarm, "volume", "update", "h2/shop_thumbnails", "--cache=true")
    pyswarm(swarm, "volume", "backup", "h2/shop_data")
    visit(page, "/volumes?q=shop_db")
    expect(table(page, "backups")).to_contain_text("h2/shop_data")
    expect(row(page, "volumes", "shop_thumbnails").get_by_text("cache", exact=True)).to_have_count(2)

    # The first backup of a schedule is made within moments, so the page is given the answer from before it.
    listing = swarm.get("/pyswarm/volumes")
    for volume in listing["Volumes"]:
        volume["Pyswarm"] |= {"LastBackupAt": None, "Protection": {"BackupEvery": 3600}}
    page.route("**/api/pyswarm/volumes*", lambda route: route.fulfill(json=listing))
    page.reload()
    expect(row(page, "volumes", "shop_data")).to_contain_text("pending, every 1 h")


def test_dialogs_say_what_will_go_down(page: Page) -> None:
    dialog = page.get_by_role("dialog")
    visit(page, "/services/shop_db")
    button(page, "Scale").click()
    page.keyboard.type("0")
    expect(dialog.get_by_label("Replicas")).to_have_value("0")
    expect(dialog).to_contain_text("Without replicas, shop_db is down")
    page.keyboard.press("Escape")
    button(page, "Restart").click()
    expect(dialog).to_contain_text("shop_db may be down until a new task is ready")
    visit(page, "/nodes/h1")
    button(page, "Drain").click()
    expect(dialog).to_contain_text("No service stays down")
    visit(page, "/nodes/h2")
    button(page, "Drain").click()
    expect(dialog.locator("strong")).to_have_text("shop_db")


def test_a_canary_is_marked_and_promoted_and_its_stack_goes_back(
    swarm: Cluster, page: Page, tmp_path: Path
) -> None:
    main, dialog, file = page.get_by_role("main"), page.get_by_role("dialog"), tmp_path / "stack.yml"
    for release in (1, 2):
        file.write_text(BLOG % release)
        pyswarm(swarm, "stack", "deploy", "--detach=false", "--resolve-image=never", f"-c{file}", "blog")
    pyswarm(swarm, "service", "update", "--force", "blog_web")
    page.set_viewport_size(PHONE)
    for view in ("/", "/services/blog_web"):
        shows(page, view, "pyswarm stack rollback blog")
        command = main.locator("code", has_text="pyswarm stack promote blog")
        command.scroll_into_view_if_needed()
        expect(command).to_be_in_viewport(ratio=1)
    expect(main.get_by_role("definition").first).to_have_text("env RELEASE")
    expect(row(page, "Tasks", "canary")).to_have_text([re.compile("running")])
    button(page, "Roll back").click()
    expect(dialog).to_contain_text(re.compile("only blog_web.*stack rollback blog 1.*service rollback blog_web"))
    page.keyboard.press("Escape")

    act(page, "Promote", "pyswarm service promote blog_web")
    expect(main).to_contain_text("update completed")
    expect(row(page, "Tasks", "canary")).to_have_count(0)
    shows(page, "/events?q=blog_web", "awaits promotion")
    expect(main).not_to_contain_text("paused")
    assert fits_its_width(page)

    shows(page, "/stacks/blog", "pyswarm stack rollback blog 1")
    wait_until(lambda: swarm.get("/pyswarm/projects/blog/deployments")[-1]["State"] == "healthy", 60, "it is up")
    pyswarm(swarm, "stack", "rollback", "blog", "1")
    expect(main).to_contain_text("pyswarm stack rollback blog 2")

    # After a rollback from a release that has failed, the last healthy deployment is the one that runs again.
    history = swarm.get("/pyswarm/projects/blog/deployments")
    history[0]["IsRollbackTarget"], history[1]["IsRollbackTarget"], history[1]["State"] = True, False, "failed"
    page.route("**/deployments*", lambda route: route.fulfill(json=history))
    expect(table(page, "History")).to_contain_text("failed")
    expect(main).not_to_contain_text("pyswarm stack rollback")
    pyswarm(swarm, "stack", "rm", "blog")


def test_the_timeline_tells_a_name_from_a_longer_one(swarm: Cluster, page: Page) -> None:
    for name in ("web", "web2"):
        create(swarm, name, "true", "--replicas=0")
    names = table(page, "Timeline").locator("strong")
    visit(page, "/timeline?q=web2")
    expect(names).to_have_text(["web2"])
    visit(page, "/timeline?q=web")
    expect(names.filter(has_text=re.compile("^web"))).to_have_text(["web"])
    pyswarm(swarm, "service", "rm", "web", "web2")


def test_a_search_finds_the_end_of_a_long_line(swarm: Cluster, page: Page) -> None:
    create(swarm, "wordy", "echo $(seq 2000) needle; sleep 3600")
    shows(page, "/logs?service=wordy", "more characters")
    expect(page.get_by_role("log")).not_to_contain_text("needle")
    page.get_by_label("Search the logs").fill("needle")
    expect(page.get_by_role("log").locator("mark")).to_have_text("needle")
    pyswarm(swarm, "service", "rm", "wordy")


def test_a_log_is_searched_and_follows_a_new_service_of_its_stack(swarm: Cluster, page: Page) -> None:
    texts = page.locator(".log-line > span")
    shows(page, "/logs?service=shop_api", "order taken")
    page.get_by_label("Search the logs").fill("-api")
    expect(texts).to_have_text(["order taken", "taken order"])
    page.get_by_label("Search the logs").fill('"order taken"')
    expect(texts).to_have_text(["order taken"])
    page.get_by_role("log").get_by_role("link").click()
    expect(page.get_by_label("Source of the logs")).to_contain_text("Task shop_api.1@h")
    expect(texts).to_have_text(["order taken"])
    expect(page.get_by_role("log").locator("time")).to_have_text(re.compile(r"[A-Z][a-z]{2} \d"))

    shows(page, "/logs?stack=shop", "Following")
    create(swarm, "shop_late", "echo a further service; sleep 3600", "--label=com.docker.stack.namespace=shop")
    expect(page.get_by_role("log")).to_contain_text("a further service")
    expect(texts).to_have_count(7)
    pyswarm(swarm, "service", "rm", "shop_late")


def test_a_log_is_whole_or_says_that_it_is_cut_and_outlives_its_service(swarm: Cluster, page: Page) -> None:
    main = page.get_by_role("main")
    create(swarm, "talker", '[ -n "$SILENT" ] || { echo the first line; seq 3000; }; sleep 3600')
    swarm.wait_running("talker", 1)
    pyswarm(swarm, "service", "update", "--update-monitor=1s", "--env-add=SILENT=1", "talker")
    shows(page, "/logs?service=talker&q=first", "1 of 3,001 lines")
    expect(main).not_to_contain_text("This log is cut")

    pyswarm(swarm, "service", "rm", "talker")
    wait_until(lambda: not swarm.get('/tasks?filters={"name":{"talker":true}}'), 60, "the tasks are gone")
    page.get_by_label("Period").select_option("1h")
    expect(page.get_by_role("log")).to_contain_text("the first line")
    expect(main).to_contain_text("pyswarm service logs --since 1h")

    create(swarm, "flood", "seq 5001; sleep 3600")
    wait_until(lambda: "5001" in pyswarm(swarm, "service", "logs", "--tail=1", "flood"), 60, "all is written")
    shows(page, "/logs?service=flood", "This log is cut")
    pyswarm(swarm, "service", "rm", "flood")


def test_keys_that_are_typed_while_a_shell_starts_reach_it(page: Page) -> None:
    held: list[Route] = []
    page.route("**/api/shell", lambda route: held.append(route))
    visit(page, "/shell?service=shop_db")
    button(page, "Start").click()
    page.keyboard.type("echo $((6 * 7)) in time\n")
    expect(page.get_by_role("main")).to_contain_text("Starting")
    held[0].continue_()
    expect(page.get_by_role("main")).to_contain_text("42 in time")


def test_a_second_rollback_warns_of_the_failed_version(swarm: Cluster, page: Page) -> None:
    pyswarm(swarm, "service", "update", "-d", "--env-add=BROKEN=1", "--update-monitor=10m", "shop_api")
    shows(page, "/services/shop_api", "update paused")
    act(page, "Roll back", "pyswarm service rollback shop_api")
    expect(page.get_by_role("main")).to_contain_text("rolled back")
    button(page, "Roll back").click()
    expect(page.get_by_role("dialog")).to_contain_text("That version has failed: shop_api.1: non-zero exit (3)")


def test_a_crash_loop_stays_marked_and_the_timeline_leads_to_its_first_log(swarm: Cluster, page: Page) -> None:
    create(swarm, "crashing", "echo out of luck; sleep 4; exit 3", "--restart-delay=1s")
    visit(page, "/services")
    for counts in ("0/1", "1/1"):
        expect(row(page, "Services", "crashing")).to_contain_text(re.compile(f"error.*in a crash loop{counts}"))
    pyswarm(swarm, "service", "scale", "-d", "crashing=0")
    shows(page, "/audit", "replicas 1 -> 0")
    pyswarm(swarm, "service", "rm", "crashing")

    page.set_viewport_size(PHONE)
    shows(page, "/timeline?q=crashing&since=7d", "Log of the first crash")
    expect(row(page, "Timeline", "Log of the first crash")).to_contain_text("exit code 3")
    assert fits_its_width(page)
    page.get_by_role("link", name="Log of the first crash").click()
    expect(page.get_by_role("log")).to_contain_text("out of luck")
    expect(page.get_by_label("Source of the logs")).to_contain_text("Task crashing.1@h")


def test_a_removed_project_with_data_has_a_link(swarm: Cluster, page: Page, tmp_path: Path) -> None:
    compose = ("compose", "--project-name=old", f"--file={tmp_path}/compose.yaml")
    (tmp_path / "compose.yaml").write_text(SHOP)
    pyswarm(swarm, *compose, "up", "--pull=never", "db")
    pyswarm(swarm, *compose, "down")
    shows(page, "/stacks", "Removed projects")
    page.get_by_role("link", name="old").click()
    expect(table(page, "Data")).to_contain_text("thumbnails")


def test_no_task_of_a_lost_host_is_green(swarm: Cluster, page: Page) -> None:
    shell = page.get_by_role("link", name="Shell in shop_db.1")
    db_id = swarm.get("/services/shop_db")["ID"]
    create(swarm, "everywhere", "echo started; sleep 3600", "--mode=global", "--update-monitor=1s")
    swarm.wait_running("everywhere", 2)
    pyswarm(swarm, "service", "update", "--force", "everywhere")
    visit(page, "/services/shop_db")
    expect(shell).to_be_visible()
    wait_until(lambda: db_id in swarm.get("/pyswarm/usage")["Services"], 60, "the service has a usage")
    swarm.lab.cut("h2")
    expect(table(page, "Tasks")).to_contain_text("host down")
    assert db_id not in swarm.get("/pyswarm/usage")["Services"]
    expect(table(page, "Tasks").locator(".badge.ok")).to_have_count(0)
    expect(shell).to_have_count(0)
    visit(page, "/")
    expect(table(page, "Hosts").locator("tbody tr").first).to_contain_text("h2down")
    expect(row(page, "Stacks", "shop")).to_contain_text("errorNode h2 is down")
    expect(page.locator(".problem").first).to_be_in_viewport(ratio=1)
    shows(page, "/services/everywhere/update", "1 up to date1 on a lost host")
    row(page, "Slots", "host down").get_by_role("link", name="Logs").last.click()
    expect(page.get_by_role("log")).to_contain_text("No line has arrived")
